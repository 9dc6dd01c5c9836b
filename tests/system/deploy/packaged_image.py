"""Builds deploy/Dockerfile around a finished binary, as a release does, for the guest to load.

The base images are small stand-ins, so the build needs no image registry, and an emulated
processor has little to unpack.
"""

import secrets
import shutil

import yaml

from deploy.hosts import DEPLOY
from deploy.image import CA_BUNDLE, RUST_IMAGE, SYSTEM_IMAGE, Buildah
from deploy.tools import HERE
from harness.commands import run
from harness.programs import Program

VERSION = yaml.safe_load((DEPLOY / "helm/roster/Chart.yaml").read_text())["appVersion"]


class SystemFiles(Program):
    """The parts of Debian's slim image that the Dockerfile, the chart and the guides use."""

    tools = ("mmdebstrap", "buildah", "unshare")
    suite = SYSTEM_IMAGE.removeprefix("debian:").removesuffix("-slim")
    packages = "base-files,base-passwd,coreutils,dash,libc-bin,libgcc-s1,passwd"

    def digest(self):
        return f"{self.suite} {self.packages}"

    def build(self):
        root = self.built / "root"
        flags = ["--variant=extract", f"--include={self.packages}"]
        self.execute("unshare", "--mount", "mmdebstrap", *flags, self.suite, root)

        # The scripts of the packages have not run, so their files are copied here.
        shutil.copy(root / "usr/share/base-passwd/passwd.master", root / "etc/passwd")
        shutil.copy(root / "usr/share/base-passwd/group.master", root / "etc/group")
        shutil.copy(root / "usr/share/libc-bin/nsswitch.conf", root / "etc")
        for unused in [root / "dev", root / "usr/share", *root.glob("usr/lib/*/gconv")]:
            shutil.rmtree(unused)


SYSTEM_FILES = SystemFiles("system-files", HERE)


class PackagedImages:
    """A store of images in an empty directory, which is removed on exit."""

    def __init__(self, directory):
        self.dir = directory
        self.buildah = Buildah(directory)
        self._add_base(SYSTEM_IMAGE, SYSTEM_FILES.built / "root", "/")
        self._add_base(RUST_IMAGE, CA_BUNDLE, CA_BUNDLE)

    def _add_base(self, name, source, destination):
        container = self.buildah("from", "scratch")
        self.buildah("copy", container, source, destination)
        self.buildah.commit_base(container, name)

    def add_roster(self, name, binary):
        context = self.dir / "context"
        run("install", "-D", "--strip", binary, context / "target/binaries/amd64/roster")
        # The label gives each image its own id, even if two have the same binary.
        flags = ["--build-arg=BINARY=packaged", f"--label=name={name}"]
        run(*self.buildah.build_command(name, context, *flags))

    def add_sandbox(self, name):
        """Adds the image whose idle process holds the namespaces of a pod."""
        container = self.buildah("from", "--pull-never", f"docker.io/library/{SYSTEM_IMAGE}")
        self.buildah("config", '--entrypoint=["sleep", "infinity"]', container)
        self.buildah("commit", "--rm", container, name)

    def load(self, guest, name, command):
        """Runs a command in the guest, with an archive of the image as its last argument."""
        archive = self.dir / f"{secrets.token_hex(4)}.tar"
        self.buildah("push", name, f"docker-archive:{archive}:{name}")
        guest.sh(f"{command} {guest.share(archive)}", seconds=1800)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        shutil.rmtree(self.dir)
