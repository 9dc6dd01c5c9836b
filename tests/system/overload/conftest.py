import shlex


def pytest_addoption(parser):
    parser.getgroup("roster").addoption(
        "--bench-args",
        type=shlex.split,
        default=[],
        help="more arguments for `roster bench overload`, as in --bench-args='--causes flood'",
    )
