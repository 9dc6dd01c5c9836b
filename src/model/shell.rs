//! Commands that people can paste into a shell.

use std::fmt::{self, Display};

/// Quotes a word, unless all its characters are harmless in a shell.
pub fn shell_quote(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted.expect("only a NUL can fail").into_owned()
}

/// A `roster` command that a message suggests. Users choose the names in it, so neither the shell nor
/// the command may take one of them for anything but a value.
#[derive(Clone, Debug)]
pub struct SuggestedCommand {
    name: &'static str,
    arguments: Vec<String>,
    options: Vec<String>,
}

impl SuggestedCommand {
    /// The command with these words after `roster`, such as `config revert`.
    pub fn new(name: &'static str) -> Self {
        Self {
            name,
            arguments: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Adds a positional argument.
    #[must_use]
    pub fn argument(mut self, value: impl Display) -> Self {
        self.arguments.push(value.to_string());
        self
    }

    /// Adds an option with a value. `name` has its dashes.
    #[must_use]
    pub fn option(mut self, name: &'static str, value: impl Display) -> Self {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        let value = shell_quote(&value);
        self.options.push(format!("{name}{separator}{value}"));
        self
    }

    /// Like [`Self::option`], but adds nothing if the value is the option's `default`.
    #[must_use]
    pub fn option_unless(self, name: &'static str, value: &str, default: &str) -> Self {
        if value == default {
            return self;
        }
        self.option(name, value)
    }
}

impl Display for SuggestedCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments: Vec<_> = self
            .arguments
            .iter()
            .map(|word| shell_quote(word))
            .collect();
        // An argument with a leading dash would be parsed as an option, unless it follows `--`.
        let words = if self.arguments.iter().any(|word| word.starts_with('-')) {
            [&self.options[..], &["--".to_owned()], &arguments].concat()
        } else {
            [&arguments[..], &self.options].concat()
        };
        write!(out, "roster {}", self.name)?;
        words.iter().try_for_each(|word| write!(out, " {word}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_never_an_option() {
        let explain = |service, group| {
            let command = SuggestedCommand::new("explain").argument(service);
            command.option("--group", group).to_string()
        };

        assert_eq!(explain("a", "b"), "roster explain a --group b");
        assert_eq!(explain("a", "-b"), "roster explain a --group=-b");
        assert_eq!(
            explain("--server=host:1", "b"),
            "roster explain --group b -- '--server=host:1'"
        );
    }
}
