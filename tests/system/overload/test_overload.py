"""`roster bench overload` with official SDKs as witnesses. The binary needs the feature `load`."""

import subprocess

import pytest

from harness.sdks import GO, JAVA_1, JAVA_2, PYTHON, available

WITNESSES = [PYTHON, JAVA_2, GO, JAVA_1]


@pytest.mark.timeout(870)
@pytest.mark.needs(*available(WITNESSES))
def test_overload(stage, select_sdks, pytestconfig):
    run_overload(stage, select_sdks(WITNESSES), pytestconfig.option.bench_args)


def run_overload(stage, witnesses, arguments):
    home = stage.directory
    argv = [stage.roster, "bench", "overload", *arguments]
    for sdk in witnesses:
        command = " ".join(map(str, sdk.argv(home / sdk.name)))
        argv.append(f"--witness=env HOME={home} {command}")

    bench = subprocess.Popen(argv, cwd=home)
    stage.callback(bench.terminate)

    assert bench.wait() == 0


@pytest.mark.parametrize("sdk", WITNESSES)
def test_sdk_is_installed(sdk):
    """The other tests leave out an SDK whose toolchain is missing. This one's skip names it."""
    assert sdk.built.is_dir()
