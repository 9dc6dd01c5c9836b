"""The files in target/dist that belong to the binary under test. Old systems must read them."""

import json
import re

import pytest

from harness import ROOT
from harness.commands import run
from platforms.systems import GLIBC

pytestmark = pytest.mark.needs("ar", "dpkg", "readelf", "rpm")

DIST = ROOT / "target/dist"
VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
# With a hyphen, a release candidate would count as newer than its release.
PACKAGE_VERSION = VERSION.replace("-", "~") + "-1"
DEBIAN_NAMES = {"x86_64": "amd64", "aarch64": "arm64"}
# Features that rpm 4.11 of CentOS 7 has.
OLD_RPM = {"CompressedFileNames", "FileDigests", "PayloadFilesHavePrefix", "TildeInVersions"}


@pytest.fixture
def cpu(roster):
    return "aarch64" if "AArch64" in run("readelf", "--file-header", roster) else "x86_64"


def check_installed_files(root, roster):
    assert (root / "usr/bin/roster").read_bytes() == roster.read_bytes()
    assert (root / "usr/bin/roster").stat().st_mode & 0o777 == 0o755
    assert "=/usr/bin/roster " in (root / "usr/lib/systemd/system/roster.service").read_text()
    for pattern in [
        "etc/roster/roster.toml",
        "usr/lib/systemd/system/roster-backup.timer",
        "usr/lib/sysusers.d/roster.conf",
        "usr/share/bash-completion/completions/roster",
        "usr/share/man/man1/roster.1.gz",
        "usr/share/*/roster/THIRD-PARTY-LICENSES.yaml",
    ]:
        assert [path.stat().st_mode & 0o777 for path in root.glob(pattern)] == [0o644], pattern


def test_deb(roster, cpu, tmp_path):
    deb = DIST / f"roster_{VERSION}_{DEBIAN_NAMES[cpu]}.deb"
    assert run("ar", "t", deb).split() == ["debian-binary", "control.tar.gz", "data.tar.gz"]
    assert run("dpkg", "--field", deb, "Version", "Architecture", "Depends").splitlines() == [
        f"Version: {PACKAGE_VERSION}",
        f"Architecture: {DEBIAN_NAMES[cpu]}",
        f"Depends: libc6 (>= {GLIBC}), systemd",
    ]
    assert run("dpkg", "--info", deb, "conffiles").split() == ["/etc/roster/roster.toml"]

    run("dpkg", "--extract", deb, tmp_path)
    check_installed_files(tmp_path, roster)


def test_rpm(roster, cpu, tmp_path):
    rpm = DIST / f"roster-{VERSION}.{cpu}.rpm"

    def query(tags):
        return run("rpm", "--root", tmp_path, "--query", "--package", "--queryformat", tags, rpm)

    assert query("%{EVR} %{ARCH} %{PAYLOADCOMPRESSOR}") == f"{PACKAGE_VERSION} {cpu} gzip"
    requires = query("[%{REQUIRENEVRS}\n]")
    assert f"glibc >= {GLIBC}" in requires.splitlines()
    assert set(re.findall(r"rpmlib\((\w+)\)", requires)) <= OLD_RPM
    # An upgrade keeps a file that is a `c`onfig and `n`ot to be replaced.
    assert "/etc/roster/roster.toml cn\n" in query("[%{FILENAMES} %{FILEFLAGS:fflags}\n]")
    for tag, script in [("%{POSTIN}", "postinst"), ("%{PREUN}", "prerm")]:
        assert query(tag) == (ROOT / "deploy/package/debian" / script).read_text()

    run("rpm", "--root", tmp_path, "--install", "--nodeps", "--noscripts", "--ignorearch", rpm)
    check_installed_files(tmp_path, roster)


@pytest.fixture
def archive(cpu, tmp_path):
    """The directory that the archive unpacks to."""
    name = f"roster-{VERSION}-{cpu}-unknown-linux-gnu"
    run(
        "tar",
        "--extract",
        "--preserve-permissions",
        "--file",
        DIST / f"{name}.tar.gz",
        cwd=tmp_path,
    )
    return tmp_path / name


def linked_files(page):
    """The files that the links and images of a Markdown page point to, without other sites."""
    prose = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
    targets = re.findall(r'(?:\]\(|<img src=")([^)"#]+)', prose)
    return [(page.parent / target).resolve() for target in targets if "://" not in target]


def test_archive(archive, roster):
    assert (archive / "roster").read_bytes() == roster.read_bytes()
    assert (archive / "roster").stat().st_mode & 0o777 == 0o755

    # The guides install these files from the same paths as in the repository.
    sources = [ROOT / "deploy/roster.toml", ROOT / "deploy/package/debian/postinst"]
    for folder in ["grafana", "prometheus", "proxy", "systemd"]:
        sources += (ROOT / "deploy" / folder).iterdir()
    for source in sources:
        packed = archive / source.relative_to(ROOT)
        assert packed.read_text() == source.read_text()
        assert packed.stat().st_mode & 0o777 == 0o644


def test_archive_has_no_dead_links(archive):
    files = {path.resolve() for path in archive.rglob("*")}
    assert (archive / "docs/README.md").resolve() in linked_files(archive / "README.md")
    for page in archive.rglob("*.md"):
        assert set(linked_files(page)) - files == set(), page


def test_scanners_find_the_dependencies(roster, cpu):
    sbom = json.loads((DIST / f"roster-{VERSION}-{cpu}-unknown-linux-gnu.cdx.json").read_text())
    assert {"kube", "openraft", "tokio"} <= {each["name"] for each in sbom["components"]}
    assert ".dep-v0" in run("readelf", "--sections", roster)


def test_each_file_has_its_checksum():
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=DIST).splitlines()
    assert len(checked) == len(list(DIST.iterdir())) - 1
