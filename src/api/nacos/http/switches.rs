//! Shows and sets the switches: Nacos settings that can be changed while the server runs.

use roster_engine::node::Input;
use roster_model::{Proposal, SWITCHES, ServerStatus, Switch, SwitchKind, Switches, limits};
use serde::Deserialize;
use serde_json::{Value, json};

use super::prelude::*;

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/ns/operator/switches", V1, &SHOW),
    Route::nacos(Get, "/v1/ns/ops/switches", V1, &SHOW),
    Route::nacos(Put, "/v1/ns/operator/switches", V1, &SET),
    Route::nacos(Put, "/v1/ns/ops/switches", V1, &SET),
    Route::nacos(Get, "/v2/ns/operator/switches", V2, &SHOW),
    Route::nacos(Get, "/v2/ns/ops/switches", V2, &SHOW),
    Route::nacos(Put, "/v2/ns/operator/switches", V2, &SET),
    Route::nacos(Put, "/v2/ns/ops/switches", V2, &SET),
    Route::nacos(Get, "/v3/admin/ns/ops/switches", V3, &SHOW),
    Route::nacos(Put, "/v3/admin/ns/ops/switches", V3, &SET),
];

const SHOW: Operation = Operation::new(OperationId::GetSwitches, show);

const SET: Operation = Operation::new(OperationId::SetSwitch, set).params(&[
    Param::text("entry", "clientBeatInterval", "Name of the switch.").required(),
    Param::text("value", "5000", "New value of the switch.").required(),
    Param::boolean("debug", "false", "Change only this node."),
]);

/// Answers with the values of all switches.
fn show(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let switches = call.context.reader()?.committed_switches()?;
    Ok(NacosAnswer::json(&shown(call.version, &switches)))
}

/// Sets a switch for the whole cluster through Raft, or only on this node with `debug=true`.
/// Unknown names are ignored.
fn set(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let entry = call.single("entry", "String")?;
    let value = call.single("value", "String")?;
    let this_node_only = call.read_flag("debug")?;
    let switch = read(entry, value).map_err(NacosError::validation)?;
    if SWITCHES.iter().any(|row| row.entry == entry && !row.acts) {
        tracing::info!(
            switch = entry,
            value,
            "this switch was stored, but it has no effect in Roster"
        );
    }
    Ok(match switch {
        None => NacosAnswer::Done.into(),
        Some(switch) if this_node_only => NextStep::write(Input::Switch(switch)),
        Some(switch) => NextStep::propose(Proposal::Switch(switch)),
    })
}

/// Parses the value of a switch. `None` if there is no switch with this name. The error is a text
/// for the caller.
fn read(entry: &str, value: &str) -> Result<Option<Switch>, String> {
    if value.len() > limits::SWITCH_VALUE {
        return Err(format!(
            "the value is longer than {} bytes",
            limits::SWITCH_VALUE
        ));
    }
    let Some(row) = SWITCHES.iter().find(|row| row.entry == entry) else {
        return Ok(None);
    };

    let value = match row.kind {
        SwitchKind::Flag => value.eq_ignore_ascii_case("true").into(),
        SwitchKind::Millis => read_millis(entry, value)?.into(),
        SwitchKind::ProbeTiming => read_timing(entry, value)?,
        SwitchKind::Share => match number::<f64>(value)? {
            share if share > 0.0 && share.is_finite() => share.into(),
            share => return Err(format!("{entry} can not be zero or negative: {share:?}")),
        },
        SwitchKind::Count => number::<i64>(value)?.into(),
        SwitchKind::Version => return read_push_version(value).map(Some),
        SwitchKind::Addresses => value.split(',').collect(),
        SwitchKind::LimitedUrls => {
            read_limited_urls(value).ok_or("invalid input for limited urls")?
        }
        SwitchKind::Status => match value {
            "" | "null" => Value::Null,
            name if ServerStatus::named(name).is_some() => name.into(),
            name => return Err(format!("unsupported server status: {name}")),
        },
    };

    Ok(Some(Switch {
        name: row.name.into(),
        value,
    }))
}

/// Parses a number, with the error text of Java.
fn number<T: std::str::FromStr>(value: &str) -> Result<T, String> {
    value
        .parse()
        .map_err(|_| format!("For input string: \"{value}\""))
}

/// Parses a number from 0 to `i64::MAX`, because clients read it as a Java `long`.
fn long(value: &str) -> Result<u64, String> {
    let number = number(value)?;
    if i64::try_from(number).is_ok() {
        Ok(number)
    } else {
        Err(format!("{number} is too large"))
    }
}

/// Parses a duration in milliseconds, and checks the minimum of the switch `entry`.
fn read_millis(entry: &str, value: &str) -> Result<u64, String> {
    let millis = long(value)?;
    match entry {
        "pushCacheMillis" if millis < 10_000 => {
            Err("min cache time for http or tcp is too small(<10000)".to_owned())
        }
        "defaultCacheMillis" if millis < 1_000 => {
            Err("min default cache time  is too small(<1000)".to_owned())
        }
        // Otherwise clients would send heartbeats without a pause.
        "clientBeatInterval" if millis == 0 => Err("clientBeatInterval can not be zero".to_owned()),
        _ => Ok(millis),
    }
}

/// Parses and checks the JSON with `min`, `max` and `factor` for the intervals of health checks.
fn read_timing(entry: &str, value: &str) -> Result<Value, String> {
    #[derive(Deserialize)]
    struct Timing {
        max: u64,
        min: u64,
        factor: f64,
    }

    let (what, least) = if entry == "mysqlHealthParams" {
        ("mysql", 2_000)
    } else {
        ("http or tcp", 500)
    };
    let Timing { max, min, factor } =
        serde_json::from_str(value).map_err(|fault| fault.to_string())?;

    if min < least {
        return Err(format!("min check time for {what} is too small(<{least})"));
    }
    if max < 3_000 {
        return Err(format!("max check time for {what} is too small(<3000)"));
    }
    if i64::try_from(min).is_err() || i64::try_from(max).is_err() {
        return Err(format!("check times for {what} are too large"));
    }
    if !(0.0..=1.0).contains(&factor) {
        return Err("malformed factor".to_owned());
    }
    Ok(json!({"max": max, "min": min, "factor": factor}))
}

/// Parses `language:version`, the minimum client version for pushes over UDP.
fn read_push_version(value: &str) -> Result<Switch, String> {
    let (language, version) = value
        .split_once(':')
        .ok_or("a client type and a version, joined by a colon")?;
    let name = match language {
        "java" => "pushVersionOfJava",
        "python" => "pushVersionOfPython",
        "c" => "pushVersionOfC",
        "go" => "pushVersionOfGo",
        "csharp" => "pushVersionOfCsharp",
        _ => return Err(format!("unsupported client type: {language}")),
    };

    let parts: Vec<&str> = version.split('.').collect();
    let are_short_numbers = parts.iter().all(|part| {
        (1..=2).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit())
    });
    if parts.len() != 3 || !are_short_numbers {
        return Err(format!(
            "illegal version, three numbers of at most two digits: {version}"
        ));
    }

    Ok(Switch {
        name: name.into(),
        value: version.into(),
    })
}

/// Parses `path:status,path:status` into a JSON object, which is empty for an empty text. `None`
/// unless each path begins with `/` and has a status from 200 to 599.
fn read_limited_urls(value: &str) -> Option<Value> {
    let pairs = value.split(',').filter(|_| !value.is_empty()).map(|pair| {
        let (path, status) = pair.split_once(':')?;
        // A response cannot end with a status below 200, and there are none from 600.
        let status: u16 = status
            .parse()
            .ok()
            .filter(|status| (200..600).contains(status))?;
        path.starts_with('/').then_some((path, status))
    });
    pairs.collect()
}

/// All switches as JSON, under the names that this API version has for them.
fn shown(version: ApiVersion, switches: &Switches) -> Value {
    let mut all = json!({
        "name": "00-00---000-NACOS_SWITCH_DOMAIN-000---00-00",
        "checksum": null,
        "adWeightMap": {},
        "incrementalList": [],
        "healthCheckWhiteList": [],
        "enableAuthentication": false,
    });
    for (name, value) in switches.iter() {
        let name = match name.strip_prefix("pushVersionOf") {
            Some(language) if version != V3 => {
                format!("push{}Version", language.replace("Cs", "CS"))
            }
            _ => name.to_owned(),
        };
        all[name] = value.clone();
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts that `entry=text` sets the switch `name` to `value`.
    #[track_caller]
    fn assert_sets(entry: &str, text: &str, name: &str, value: impl Into<Value>) {
        let expected = Switch {
            name: name.into(),
            value: value.into(),
        };
        assert_eq!(read(entry, text), Ok(Some(expected)), "{entry}={text}");
    }

    /// Asserts that `entry=text` sets the switch of the same name to `value`.
    #[track_caller]
    fn assert_reads(entry: &str, text: &str, value: impl Into<Value>) {
        assert_sets(entry, text, entry, value);
    }

    #[track_caller]
    fn assert_rejected(entry: &str, text: &str, message: &str) {
        assert_eq!(read(entry, text), Err(message.to_owned()), "{entry}={text}");
    }

    #[test]
    fn flags_and_numbers_are_read() {
        assert_reads("pushEnabled", "TRUE", true);
        assert_reads("pushEnabled", "xyz", false);
        assert_reads("disableAddIP", "true", true);

        assert_reads("clientBeatInterval", "6000", 6_000);
        assert_reads("defaultCacheMillis", "1000", 1_000);
        assert_reads("distroServerExpiredMillis", "1", 1);
        assert_reads("distroThreshold", "2", 2.0);
    }

    #[test]
    fn some_entries_set_a_switch_of_another_name() {
        assert_sets("check", "false", "healthCheckEnabled", false);
        assert_sets("pushCacheMillis", "10000", "defaultPushCacheMillis", 10_000);
        assert_sets("healthCheckTimes", "-1", "checkTimes", -1);
        assert_sets(
            "pushVersion",
            "csharp:0.9.10",
            "pushVersionOfCsharp",
            "0.9.10",
        );
    }

    #[test]
    fn structured_values_are_read() {
        for (entry, min) in [("tcpHealthParams", 500), ("mysqlHealthParams", 2_000)] {
            let params = json!({"max": 6_000, "min": min, "factor": 0.8});
            assert_reads(entry, &params.to_string(), params);
        }

        assert_reads("masters", "a,b", json!(["a", "b"]));

        let statuses = json!({"/a": 418, "/b?c=d": 200});
        assert_reads("limitedUrlMap", "/a:418,/b?c=d:200", statuses);
        assert_reads("limitedUrlMap", "", json!({}));

        assert_reads("overriddenServerStatus", "WRITE_ONLY", "WRITE_ONLY");
        assert_reads("overriddenServerStatus", "null", Value::Null);
    }

    #[test]
    fn the_entry_batch_sets_no_switch() {
        assert_eq!(read("batch", "x"), Ok(None));
    }

    #[test]
    fn a_malformed_number_is_rejected() {
        assert_rejected("distroThreshold", "abc", "For input string: \"abc\"");
        assert_rejected("clientBeatInterval", "-1", "For input string: \"-1\"");

        let huge = "9223372036854775808";
        assert_rejected("pushCacheMillis", huge, &format!("{huge} is too large"));
    }

    #[test]
    fn a_number_below_its_minimum_is_rejected() {
        let message = "distroThreshold can not be zero or negative";
        assert_rejected("distroThreshold", "0", &format!("{message}: 0.0"));
        assert_rejected("distroThreshold", "NaN", &format!("{message}: NaN"));

        let message = "clientBeatInterval can not be zero";
        assert_rejected("clientBeatInterval", "0", message);

        let message = "min cache time for http or tcp is too small(<10000)";
        assert_rejected("pushCacheMillis", "9999", message);

        let message = "min default cache time  is too small(<1000)";
        assert_rejected("defaultCacheMillis", "999", message);
    }

    #[test]
    fn a_push_version_needs_a_known_client_and_three_numbers() {
        assert_rejected("pushVersion", "foo:0.1.0", "unsupported client type: foo");

        let message = "a client type and a version, joined by a colon";
        assert_rejected("pushVersion", "java", message);

        let message = "illegal version, three numbers of at most two digits: 1.0";
        assert_rejected("pushVersion", "java:1.0", message);
    }

    #[test]
    fn health_params_out_of_range_are_rejected() {
        let entry = "httpHealthParams";

        let message = "min check time for http or tcp is too small(<500)";
        assert_rejected(entry, r#"{"max":1,"min":5,"factor":3}"#, message);

        let message = "max check time for http or tcp is too small(<3000)";
        assert_rejected(entry, r#"{"max":1,"min":500,"factor":3}"#, message);

        let message = "malformed factor";
        assert_rejected(entry, r#"{"max":3000,"min":500,"factor":3}"#, message);
    }

    #[test]
    fn a_malformed_or_oversized_value_is_rejected() {
        for text in ["broken", "/a:100", "/a:200,"] {
            assert_rejected("limitedUrlMap", text, "invalid input for limited urls");
        }

        let message = "unsupported server status: SLEEPING";
        assert_rejected("overriddenServerStatus", "SLEEPING", message);

        assert!(read("httpHealthParams", "{").is_err());
        assert!(read("masters", &"x".repeat(limits::SWITCH_VALUE + 1)).is_err());
    }

    #[test]
    fn names_of_versions_differ_by_generation() {
        let names = |version| {
            shown(version, &Switches::default())
                .as_object()
                .expect("an object")
                .len()
        };
        assert_eq!((names(V1), names(V2), names(V3)), (34, 34, 34));
        assert_eq!(
            shown(V2, &Switches::default())["pushCSharpVersion"],
            "0.9.0"
        );
        assert_eq!(
            shown(V3, &Switches::default())["pushVersionOfCsharp"],
            "0.9.0"
        );
    }
}
