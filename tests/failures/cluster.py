"""The agents: their processes, their configuration, and their HTTP API. All of it works with both Usher and Consul."""

import http.client
import json
import shutil
import socket
import os
import subprocess
import time
import uuid

from namespaces import SCRATCH, Switch, command

RPC_PORT = 8300
HTTP_PORT = 8500
DNS_PORT = 8600
SERVER_ADDRESSES = ["10.77.0.11", "10.77.0.12", "10.77.0.13"]
ALIVE = 1  # the status of a member
START_TIMEOUT = 60  # seconds, for each step in which the cluster forms

# Each host has a boot ID of its own, by which an agent tells a reboot from a restart.
WITH_BOOT_ID = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
# Consul refuses this setting in a file, and ignores the variable.
OPEN_CLUSTER = {"USHER_DEFAULT_CONFIG": '{"secure": false}'}


class ApiError(Exception):
    """A request got no response, or one with another status than 200."""


class Node:
    """The network namespace and the disk of a host, and its agent."""

    def __init__(self, cluster, name, address, is_server):
        self.cluster = cluster
        self.name = name
        self.node_name = name  # changes if a new machine gets another name
        self.address = address
        self.is_server = is_server
        self.namespace = cluster.switch.add_host(name, address)
        self.directory = SCRATCH / "hosts" / name
        self.data = self.directory / "data"
        self.data.mkdir(parents=True)
        self.log = cluster.log_directory / f"{name}.log"
        self.process = None

    def renew_boot_id(self):
        (self.directory / "boot-id").write_text(f"{uuid.uuid4()}\n")

    def start(self):
        agent = [self.cluster.binary, "agent", "-node", self.node_name, "-datacenter", "dc1", "-data-dir", str(self.data)]
        agent += ["-bind", self.address, "-client", "0.0.0.0", "-config-file", str(self.cluster.config_file)]
        for address in SERVER_ADDRESSES:
            agent += ["-retry-join", address]
        if self.is_server:
            agent += ["-server", f"-bootstrap-expect={len(SERVER_ADDRESSES)}"]
        words = [*self.namespace.exec_prefix, "sh", "-c", WITH_BOOT_ID, self.directory / "boot-id", *agent]
        with open(self.log, "a") as log:
            print("---", *agent, file=log, flush=True)
            self.process = subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.directory, env=os.environ | OPEN_CLUSTER
            )

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def send_signal(self, number):
        if self.is_running():
            self.process.send_signal(number)

    def kill(self):
        if self.is_running():
            self.process.kill()
            self.process.wait()

    def last_log_line(self):
        return self.log.read_text(errors="replace").splitlines()[-1]

    def erase_data(self):
        shutil.rmtree(self.data)
        self.data.mkdir()

    def change_address(self, address):
        self.namespace.ip(f"addr del {self.address}/16 dev eth0", f"addr add {address}/16 dev eth0")
        self.address = address

    def destroy_connections(self):
        """Does nothing on a kernel without CONFIG_INET_DIAG_DESTROY."""
        subprocess.run([*self.namespace.exec_prefix, "ss", "--tcp", "--kill"], capture_output=True)

    def request(self, method, path, body=None, timeout=10):
        """Sends a request from the agent's own host, so that no partition affects it. Returns the body of the response."""
        connection = http.client.HTTPConnection("127.0.0.1", HTTP_PORT, timeout)
        try:
            connection.sock = self.namespace.socket(socket.SOCK_STREAM)
            connection.sock.settimeout(timeout)
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.sock.connect(("127.0.0.1", HTTP_PORT))
            connection.request(method, path, None if body is None else json.dumps(body))
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            raise ApiError(f"{self.name}: {method} {path}: {error}") from error
        finally:
            connection.close()
        if response.status != 200:
            raise ApiError(f"{self.name}: {method} {path}: status {response.status}: {text}")
        return text

    def get(self, path, timeout=10):
        return json.loads(self.request("GET", path, timeout=timeout))

    def leader_address(self, timeout=2):
        """Empty if this agent knows no leader."""
        return self.get("/v1/status/leader", timeout).rpartition(":")[0]


class Cluster:
    """The servers s1 to s3 and the client agents from c1 on, at one switch. It does not start them."""

    def __init__(self, binary, log_directory, client_count, settings):
        self.binary = binary
        self.log_directory = log_directory
        self.is_usher = "usher" in command(binary, "version").lower()
        self.config_file = SCRATCH / "agent.json"
        self.config_file.write_text(json.dumps(self.base_config() | settings))
        self.switch = Switch()
        self.servers = [Node(self, f"s{number}", address, is_server=True) for number, address in enumerate(SERVER_ADDRESSES, 1)]
        self.clients = [Node(self, f"c{n}", f"10.77.0.{40 + n}", is_server=False) for n in range(1, client_count + 1)]
        self.nodes = self.servers + self.clients

    def base_config(self):
        config = {
            "disable_update_check": True,
            "leave_on_terminate": False,  # as in Usher's package
            "log_level": "INFO",
            "retry_interval": "1s",
            "retry_interval_wan": "1s",
        }
        if self.is_usher:
            return config
        # Consul gets the timing that it recommends for production, and keeps a server that is down in its Raft configuration.
        return config | {"performance": {"raft_multiplier": 1}, "autopilot": {"min_quorum": 3}}

    def wait_until_formed(self):
        names = {node.name for node in self.nodes}

        def has_leader():
            leaders = {server.leader_address() for server in self.servers}
            return len(leaders) == 1 and "" not in leaders

        def alive_members(node):
            return {member["Name"] for member in node.get("/v1/agent/members") if member["Status"] == ALIVE}

        def healthy_nodes():
            checks = self.servers[0].get("/v1/health/state/passing?consistent")
            return {check["Node"] for check in checks if check["CheckID"] == "serfHealth"}

        def voter_count():
            return sum(server["Voter"] for server in self.servers[0].get("/v1/operator/raft/configuration")["Servers"])

        self.wait_until("the servers agree on a leader", has_leader)
        self.wait_until("all agents know each other", lambda: all(alive_members(node) == names for node in self.nodes))
        self.wait_until("the catalog has all nodes", lambda: healthy_nodes() == names)
        self.wait_until("all agents can write", lambda: all(node.request("PUT", "/v1/kv/ready", True) for node in self.nodes))
        self.wait_until("all servers vote", lambda: voter_count() == len(self.servers))

    def wait_until(self, description, condition):
        deadline = time.monotonic() + START_TIMEOUT
        last_error = None
        while time.monotonic() < deadline:
            for node in self.nodes:
                if not node.is_running():
                    raise RuntimeError(f"the agent of {node.name} has exited: {node.last_log_line()}")
            try:
                if condition():
                    return
            except ApiError as error:
                last_error = error
            time.sleep(0.1)
        raise TimeoutError(f"waited {START_TIMEOUT} s until {description}; last error: {last_error}")
