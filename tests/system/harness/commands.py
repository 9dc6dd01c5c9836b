"""Commands that run to their end."""

import shlex
import subprocess


class CommandError(AssertionError):
    """A command failed."""


def run(*argv, **options):
    """Returns the output of a command, which must succeed. The options go to `subprocess.run`."""
    result = subprocess.run(argv, capture_output=True, text=True, **options)
    if result.returncode:
        command = shlex.join(map(str, argv))
        raise CommandError(
            f"`{command}` ended with {result.returncode}:\n{result.stdout}{result.stderr}"
        )
    return result.stdout
