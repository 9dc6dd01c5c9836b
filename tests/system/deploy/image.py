"""Builds the image of deploy/Dockerfile into target/image. Needs root, but no daemon.

If the base images cannot be pulled, debootstrap and this machine's Rust make stand-ins.
"""

import re
import shutil

from deploy.hosts import DEPLOY, PATH
from deploy.tools import HERE
from harness import ROOT
from harness.commands import CommandError, run
from harness.programs import Program

DOCKERFILE = DEPLOY / "Dockerfile"
IGNORE_FILE = DEPLOY / "Dockerfile.dockerignore"
STORE = ROOT / "target/image"
TAG = "localhost/roster:test"
RUST_IMAGE, SYSTEM_IMAGE = re.findall(r"^FROM (\w+:\S+)", DOCKERFILE.read_text(), re.M)
CA_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"


class Buildah:
    """Runs buildah with its images in a directory."""

    def __init__(self, store):
        # The cache mounts of the Dockerfile are in the temporary directory.
        self.argv = ["env", f"TMPDIR={store}", "buildah", "--storage-driver", "vfs"]
        self.argv += ["--root", store / "root", "--runroot", store / "run"]

    def __call__(self, *arguments):
        return run(*self.argv, *arguments).strip()

    def build_command(self, tag, context, *more_flags):
        # The format of Docker keeps the health check.
        flags = ["--isolation", "chroot", "--format", "docker", "--pull-never", "--tag", tag]
        files = ["--file", DOCKERFILE, "--ignorefile", IGNORE_FILE]
        return [*self.argv, "build", *flags, *files, *more_flags, context]

    def commit_base(self, container, name):
        """Turns a container into the stand-in for an official image."""
        self("config", "--env", f"PATH={PATH}", container)
        self("commit", "--quiet", "--rm", container, f"docker.io/library/{name}")


buildah = Buildah(STORE)


class Image(Program):
    tools = ("buildah",)
    build_timeout = 5000

    def sources(self):
        """The Dockerfile, and what the ignore file lets into the build, except binaries."""
        paths = [DOCKERFILE, IGNORE_FILE]
        for name in re.findall(r"^!(?!target/)(.+)", IGNORE_FILE.read_text(), re.M):
            paths += [ROOT / name, *(ROOT / name).rglob("*")]
        return paths

    def install(self):
        STORE.mkdir(parents=True, exist_ok=True)
        # `cargo clean` removes the image, but not the record of its build.
        if not buildah("images", "--quiet", "--filter", f"reference={TAG}"):
            shutil.rmtree(self.built, ignore_errors=True)
        super().install()

    def build(self):
        for name in (RUST_IMAGE, SYSTEM_IMAGE):
            try:
                buildah("pull", "--quiet", "--policy", "missing", f"docker.io/library/{name}")
            except CommandError:
                print(f"cannot pull {name}; making a stand-in", flush=True)
                make_base(name)

        self.execute(*buildah.build_command(TAG, ROOT))


IMAGE = Image("image", HERE)


def make_base(name):
    """Makes a stand-in for Debian's slim image, or for the Rust image that is built on it."""
    container = buildah("from", "scratch")
    root = buildah("mount", container)
    has_rust = name.startswith("rust:")
    packages = ["--include=ca-certificates,gcc,libc6-dev"] if has_rust else []
    run("debootstrap", "--variant=minbase", *packages, "bookworm", root)
    shutil.rmtree(f"{root}/var/cache/apt")

    if has_rust:
        toolchain = run("rustc", "--print", "sysroot").strip()
        for part in ["bin", "lib"]:
            shutil.copytree(f"{toolchain}/{part}", f"{root}/usr/local/{part}", dirs_exist_ok=True)
        # Cargo must trust whatever this machine gets its crates from.
        shutil.copy(CA_BUNDLE, root + CA_BUNDLE)
        buildah("config", "--env", "CARGO_HOME=/usr/local/cargo", container)

    buildah.commit_base(container, name)
