"""A virtual machine with Debian: its own kernel, systemd, Docker, Compose and the CNI plugins.

QEMU uses KVM if that works, and otherwise emulates the processor. So a test in the guest checks
behaviour, never speed. The image is built once, and each guest writes to an overlay of it.

The guest is on a bridge in the network namespace of the test, which `.ci/isolated` must provide.
"""

import functools
import logging
import os
import platform
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from harness.commands import CommandError, run
from harness.programs import Program
from harness.waiting import wait_until

BRIDGE = "lan"
# The address of the test on the bridge. It is also the guest's gateway, which forwards nothing.
GATEWAY = "192.0.2.1"
ADDRESS = "192.0.2.11"
KVM_PROCESSOR = "-accel kvm -cpu host -smp 2"
KERNEL_OPTIONS = [
    "root=/dev/vda rw console=ttyS0 quiet net.ifnames=0",
    # On a busy machine, the guest's own services would time out.
    "no_timer_check nowatchdog systemd.default_timeout_start_sec=900",
    "systemd.default_device_timeout_sec=900",
    # Work that no test needs.
    "mitigations=off cryptomgr.notests init_on_alloc=0 audit=0 lsm=yama systemd.ssh_auto=no",
    *(f"systemd.mask=modprobe@{name}.service" for name in ("configfs", "drm", "fuse")),
    # Programs that stay at the same addresses need not be translated again.
    "norandmaps",
]

log = logging.getLogger(__name__)


class GuestImage(Program):
    """The kernel, the disk and the SSH key that all guests start from."""

    tools = ("mmdebstrap", "mke2fs", "qemu-system-x86_64", "qemu-img", "ssh", "ip", "setpriv")
    build_timeout = 2400

    def missing(self):
        return super().missing() + ([] if os.geteuid() == 0 else ["root"])

    def sources(self):
        return [self.source / "build-guest"]

    def build(self):
        self.execute(self.source / "build-guest", self.built)


GUEST_IMAGE = GuestImage("guest", Path(__file__).parent)
NEEDS_GUEST = [pytest.mark.needs(GUEST_IMAGE)]


@functools.cache
def has_kvm():
    """Whether KVM can boot the guest. Some virtual machines have a /dev/kvm that cannot."""
    if platform.machine() != "x86_64" or not os.access("/dev/kvm", os.R_OK | os.W_OK):
        return False

    # Without a disk the kernel boots until it looks for one, and then QEMU exits.
    command = [
        *("qemu-system-x86_64", *KVM_PROCESSOR.split(), "-m", "512M", "-nodefaults", "-no-reboot"),
        *("-display", "none", "-serial", "stdio", "-kernel", GUEST_IMAGE.built / "kernel"),
        *("-append", "console=ttyS0 quiet panic=-1"),
    ]
    try:
        boot = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=20)
    except subprocess.TimeoutExpired:
        return False
    return b"Unable to mount root fs" in boot.stdout


def create_bridge():
    """Creates the bridge with the guest's port, unless an earlier guest has left them."""
    if BRIDGE in run("ip", "-brief", "link").split():
        # The earlier guest may have had another MAC address.
        run("ip", "neighbour", "flush", "dev", BRIDGE)
        return

    Path("/proc/sys/net/ipv4/ip_forward").write_text("0")
    # Without a MAC address of its own, a bridge changes it when ports come and go.
    run("ip", "link", "add", BRIDGE, "address", "02:00:c0:00:02:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{GATEWAY}/24", "dev", BRIDGE)
    run("ip", "tuntap", "add", "guest", "mode", "tap")
    run("ip", "link", "set", "guest", "master", BRIDGE, "up")


class Guest:
    """The virtual machine. Its disk and the output of its console are in `directory`."""

    name = "guest"
    address = ADDRESS
    has_own_kernel = True

    def __init__(self, directory, outlives_test=False):
        self.dir = directory
        self.outlives_test = outlives_test

        create_bridge()
        (directory / "shared").mkdir(parents=True, exist_ok=True)

    def boot(self):
        """Switches the machine on if it is off, and waits until it takes commands."""
        qemu = None if self._pid() else self._start_qemu()

        def answers():
            assert not qemu or qemu.poll() is None, "QEMU has ended"
            return self.succeeds("true")

        try:
            wait_until(answers, 1800, "the guest to boot", pause=2)
        except AssertionError as failure:
            raise CommandError(f"{failure}\n{self._console()}") from None

    def cut_power(self):
        """Ends the machine at once. What its kernel has not written to the disk is lost."""
        if pid := self._pid():
            os.kill(pid, signal.SIGKILL)
            wait_until(lambda: not self._pid(), 60, "the end of QEMU")
        subprocess.run(self._ssh("-O", "exit"), capture_output=True)

    def command(self, *command):
        """The arguments that run a command in the guest as root, with its input and exit code."""
        return [*self._shell(), shlex.join(map(str, command))]

    def sh(self, script, seconds=600, env=None):
        """Runs a script of bash in /root and returns its output. A failure shows the journal."""
        code, output = self._run(script, seconds, env)
        if code != 0:
            outcome = f"not done in {seconds} s" if code is None else f"exit code {code}"
            # Summaries have only the first line, so the reason is there too.
            reason = " / ".join(output.strip().splitlines()[-3:])
            raise CommandError(f"guest: {outcome}: {reason}\n{script}\n{output}{self.log()}")
        return output

    def succeeds(self, script, seconds=600):
        return self._run(script, seconds)[0] == 0

    def start_service(self, command):
        """Runs a command in the background. Its output appears in `log`."""
        self.sh(f"systemd-run --collect --unit test-{command.split()[0]} {command}")

    def write(self, path, content, mode=0o644):
        """Creates a file and its directories. The content is text or bytes."""
        install = self.command("install", "-D", "-m", f"{mode:o}", "/dev/stdin", path)
        data = content.encode() if isinstance(content, str) else content
        subprocess.run(install, input=data, timeout=900, check=True)

    def share(self, source, name=None):
        """Lets the guest read a copy of a file or directory. Returns its path in the guest.

        Large files go this way, because an emulated processor is slow to decrypt SSH.
        """
        name = name or source.name
        if source.is_dir():
            shutil.copytree(source, self.dir / "shared" / name, dirs_exist_ok=True)
        else:
            shutil.copy(source, self.dir / "shared" / name)
        return f"/mnt/{name}"

    def forward(self, port):
        """Makes a port on the guest's loopback the same port on ours, until the power is cut."""
        run(*self._ssh("-O", "forward", "-L", f"127.0.0.1:{port}:127.0.0.1:{port}"))

    def log(self):
        """The last lines of the journal, or of the console if the guest does not answer."""
        code, journal = self._run("journalctl --no-pager --no-hostname -n 60", 60)
        return journal if code == 0 else self._console()

    def _console(self):
        return (self.dir / "console").read_text(errors="replace")[-4000:]

    def _run(self, script, seconds, env=None):
        """Returns the exit code, which is `None` after a timeout, and the output."""
        exports = "".join(f"export {k}={shlex.quote(v)}\n" for k, v in (env or {}).items())
        try:
            result = subprocess.run(
                [*self._shell(), f"set -eu\n{exports}{script}"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=seconds,
            )
        except subprocess.TimeoutExpired as timeout:
            return None, (timeout.stdout or b"").decode(errors="replace")
        return result.returncode, result.stdout.decode(errors="replace")

    def _shell(self):
        """The arguments before a script that is to run in the guest."""
        return self._ssh()

    def _ssh(self, *arguments):
        options = {
            "IdentityFile": GUEST_IMAGE.built / "key",
            "BatchMode": "yes",
            "StrictHostKeyChecking": "no",
            "UserKnownHostsFile": "/dev/null",
            "LogLevel": "error",
            "ConnectTimeout": 60,
            "ServerAliveInterval": 60,
            "KexAlgorithms": "curve25519-sha256",
            # All commands share one connection, because a handshake takes seconds.
            "ControlMaster": "auto",
            "ControlPath": self.dir / "ssh",
            "ControlPersist": "yes",
        }
        flags = [f"-o{name}={value}" for name, value in options.items()]
        return ["ssh", "-F", "none", *flags, *arguments, f"root@{ADDRESS}"]

    def _pid(self):
        """The process of QEMU, if it runs."""
        try:
            pid = int((self.dir / "pid").read_text())
            is_ours = str(self.dir) in Path(f"/proc/{pid}/cmdline").read_text()
        except (OSError, ValueError):
            return None
        return pid if is_ours else None

    def _start_qemu(self):
        if not (self.dir / "disk").exists():
            base = ["-b", GUEST_IMAGE.built.resolve() / "disk", "-F", "raw"]
            run("qemu-img", "create", "-f", "qcow2", *base, self.dir / "disk")

        processor = KVM_PROCESSOR if has_kvm() else "-accel tcg -cpu Westmere"
        log.info("booting the guest with %s", processor)

        command = [
            *([] if self.outlives_test else ["setpriv", "--pdeathsig", "KILL"]),
            *("qemu-system-x86_64", *processor.split(), "-m", "3G", "-nodefaults"),
            *("-display", "none", "-serial", "stdio", "-pidfile", self.dir / "pid"),
            *("-kernel", GUEST_IMAGE.built / "kernel", "-append", " ".join(KERNEL_OPTIONS)),
            *("-initrd", GUEST_IMAGE.built / "initrd"),
            *("-drive", "file=disk,format=qcow2,if=virtio"),
            *("-virtfs", "local,path=shared,mount_tag=shared,security_model=none,readonly=on"),
            *("-nic", "tap,ifname=guest,script=no,downscript=no,model=virtio-net-pci"),
            *("-device", "virtio-rng-pci"),
        ]
        with (self.dir / "console").open("ab") as console:
            return subprocess.Popen(
                command,
                cwd=self.dir,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
            )
