import shlex


def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--fleet-args",
        type=shlex.split,
        default=["--clients=3000", "--services=300", "--rest=60s"],
        help="the arguments of `roster bench fleet` for the CPU time at rest",
    )
