"""`roster config import` reads what a real `pg_dump` writes.

With WRITE_DUMPS=1, this also records the dumps that `cargo test` reads.
"""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from urllib.parse import quote

import pytest

from harness import ROOT
from harness.commands import CommandError, run

FIXTURES = ROOT / "src/cli/config/sql_dump/fixtures"
CONTENTS = json.loads((FIXTURES / "contents.json").read_text(encoding="utf-8"))
# Debian does not put the programs of the server on the PATH.
INITDB = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default="")
NONSTANDARD = "--dbname=options='-c standard_conforming_strings=off'"
RECORDED = {
    "copy": [],
    "inserts": ["--inserts"],
    "column-inserts": ["--column-inserts"],
    "rows-per-insert": ["--rows-per-insert=5", "--on-conflict-do-nothing"],
    "nonstandard-strings": ["--inserts", NONSTANDARD],
}
FORMS = {
    **RECORDED,
    "nonstandard-copy": [NONSTANDARD],
    "quoted": ["--column-inserts", "--quote-all-identifiers"],
    "clean": ["--clean", "--if-exists"],
    "create": ["--create"],
    "data-only": ["--data-only", "--disable-triggers"],
}

pytestmark = pytest.mark.skipif(not INITDB, reason="needs PostgreSQL")


@pytest.fixture(scope="module")
def postgres():
    """A function that runs a client of a PostgreSQL, which has the tables of Nacos."""
    programs = Path(INITDB).resolve().parent
    with tempfile.TemporaryDirectory() as directory:
        env = {"PGHOST": directory, "PGDATA": f"{directory}/data", "PGUSER": "postgres"}
        # The server refuses to run as root.
        owner = "nobody" if os.geteuid() == 0 else None
        if owner:
            shutil.chown(directory, owner)

        def call(program, *arguments, user=None):
            return run(programs / program, *arguments, env=env, cwd=directory, user=user)

        call("initdb", "--username=postgres", "--encoding=UTF8", "--no-sync", user=owner)
        call("pg_ctl", "start", "--log=log", f"--options=-h '' -k {directory}", user=owner)
        try:
            variables = ["--set=ON_ERROR_STOP=1", f"--set=contents={json.dumps(CONTENTS)}"]
            call("psql", *variables, "--file", Path(__file__).with_name("schema.sql"))
            yield call
        finally:
            call("pg_ctl", "stop", "--mode=immediate", user=owner)


def assert_imports_exactly(node, dump):
    command = [node.binary, "config", "import", dump, "--server", node.address]
    result = subprocess.run(command, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    assert "warning" not in result.stderr

    path = "/nacos/v1/cs/configs?tenant=prod&group=SHOP&dataId="
    assert {name: node.must_get(path + quote(name)) for name in CONTENTS} == CONTENTS


@pytest.mark.parametrize("form", FORMS)
def test_a_dump_is_imported_exactly(postgres, node, tmp_path, form):
    dump = tmp_path / f"{form}.sql"
    postgres("pg_dump", "--file", dump, *FORMS[form])
    if form in RECORDED and os.environ.get("WRITE_DUMPS"):
        shutil.copy(dump, FIXTURES)

    assert_imports_exactly(node, dump)


@pytest.mark.parametrize(
    ("form", "name"), [("custom", "a.dump"), ("custom", "a.sql"), ("tar", "a.tar")]
)
def test_an_archive_is_rejected_with_advice_that_works(postgres, node, tmp_path, form, name):
    archive = tmp_path / name
    postgres("pg_dump", "--format", form, "--file", archive)
    with pytest.raises(CommandError, match="pg_restore --file"):
        run(node.binary, "config", "import", archive, "--server", node.address)

    postgres("pg_restore", "--file", tmp_path / "nacos.sql", archive)
    assert_imports_exactly(node, tmp_path / "nacos.sql")
