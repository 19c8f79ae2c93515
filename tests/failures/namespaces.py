"""Linux namespaces: the sandbox of a run, and in it a switch with a network namespace for each host."""

import contextlib
import ctypes
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import traceback
from pathlib import Path

CLONE_NEWNS = 0x00020000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000
PR_SET_PDEATHSIG = 1

SET_UP_FAILED = 2  # exit status
MAX_OPEN_FILES = 65536
# In the sandbox this is an empty file system in memory.
SCRATCH = Path("/run")

libc = ctypes.CDLL(None, use_errno=True)


def call_libc(function, *arguments):
    if getattr(libc, function)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")


def command(*words, input=None):
    """Runs a program, and returns its output."""
    result = subprocess.run(words, input=input, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if result.returncode != 0:
        raise RuntimeError(f"`{' '.join(words)}` exited with {result.returncode}: {result.stdout.strip()}")
    return result.stdout


def run_isolated(function, seconds):
    """Calls a function that returns an exit status, in a child with network, mount and PID namespaces of its own.

    The child is killed after `seconds`, or when this process ends. With it, the kernel removes all its processes, mounts
    and networks, so no other code has to clean up.
    """
    try:
        call_libc("unshare", CLONE_NEWNET | CLONE_NEWNS | CLONE_NEWPID)
    except OSError as error:
        return fail_set_up(f"cannot create namespaces, which needs root: {error}")
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    parent_end, child_end = os.pipe()  # reads as closed once the child has ended
    child = os.fork()
    if child == 0:
        os._exit(run_as_init(function))
    os.close(child_end)
    has_ended, _, _ = select.select([parent_end], [], [], seconds)
    if not has_ended:
        os.kill(child, signal.SIGKILL)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if not has_ended:
        return fail_set_up(f"the run did not end within {seconds} s")
    return status if status >= 0 else fail_set_up(f"the run was killed by signal {-status}")


def run_as_init(function):
    try:
        call_libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
        prepare_sandbox()
        return function()
    except (OSError, RuntimeError) as error:
        return fail_set_up(error)
    except Exception:
        return fail_set_up(traceback.format_exc())


def fail_set_up(reason):
    print(f"SET-UP: {reason}", file=sys.stderr, flush=True)
    return SET_UP_FAILED


def prepare_sandbox():
    command("mount", "--make-rprivate", "/")
    command("mount", "-t", "proc", "proc", "/proc")
    command("mount", "-t", "tmpfs", "tmpfs", str(SCRATCH))
    for name in list(os.environ):
        if name.startswith(("USHER_", "CONSUL_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard_limit, MAX_OPEN_FILES), hard_limit))


class Namespace:
    """A new network namespace."""

    def __init__(self, name):
        self.name = name
        self.exec_prefix = ["ip", "netns", "exec", name]
        command("ip", "netns", "add", name)
        self.inside = os.open(f"/run/netns/{name}", os.O_RDONLY)
        self.outside = os.open("/proc/self/ns/net", os.O_RDONLY)
        self.ip("link set lo up")

    def ip(self, *lines):
        """Runs commands of ip(8)."""
        command("ip", "-n", self.name, "-batch", "-", input="\n".join(lines) + "\n")

    @contextlib.contextmanager
    def entered(self):
        """Moves the calling thread into the namespace. Sockets and processes that it creates stay there."""
        call_libc("setns", self.inside, CLONE_NEWNET)
        try:
            yield
        finally:
            call_libc("setns", self.outside, CLONE_NEWNET)

    def socket(self, kind):
        with self.entered():
            return socket.socket(socket.AF_INET, kind)


class Switch:
    """A bridge with a port for each host. No host has a default route, and no port leads out."""

    def __init__(self):
        self.namespace = Namespace("switch")
        self.namespace.ip("link add br0 type bridge forward_delay 0", "link set br0 up")
        self.drop([], [])

    def add_host(self, name, address):
        # All hosts have one hardware address, and the switch floods. So an IP address can move without stale ARP entries.
        host = Namespace(name)
        with host.entered():
            # It inherits this setting from the machine, where Docker turns it on, and would route flooded packets in a loop.
            Path("/proc/sys/net/ipv4/ip_forward").write_text("0")
        self.namespace.ip(
            f"link add p-{name} type veth peer name eth0 netns {name}",
            f"link set p-{name} master br0",
            f"link set p-{name} type bridge_slave learning off",
            f"link set p-{name} up",
        )
        host.ip("link set eth0 address 02:00:00:00:00:01 arp off", f"addr add {address}/16 dev eth0", "link set eth0 up")
        return host

    def drop(self, links, ports):
        """Sets which packets vanish, without an error for the sender: by (sender, receiver), and by (sender, TCP port)."""
        rules = [f'iifname "p-{sender}" oifname "p-{receiver}" drop' for sender, receiver in links]
        rules += [f'iifname "p-{sender}" ether type ip tcp dport {port} drop' for sender, port in ports]
        transaction = [
            "add table bridge failures",
            "add chain bridge failures links { type filter hook forward priority 0; policy accept; }",
            "flush chain bridge failures links",
            *[f"add rule bridge failures links {rule}" for rule in rules],
        ]
        command(*self.namespace.exec_prefix, "nft", "-f", "-", input="\n".join(transaction) + "\n")
