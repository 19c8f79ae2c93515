"""The name server of a network: name_server.py ADDRESS cookies|plain

Each name below `example` has an address, and one below `slow.example` has it 1.5 s after its first query. Other names are
denied for 15 minutes. It prints the name of each query.
"""
import os
import socket
import struct
import sys
import threading
import time

A, SOA, OPT, COOKIE, NXDOMAIN = 1, 6, 41, 10, 3
HEADER_BYTES, OPT_BYTES = 12, 11


def record(owner, rtype, rclass, ttl, data):
    return owner + struct.pack(">HHIH", rtype, rclass, ttl, len(data)) + data


def cookie_for(options):
    while options and sys.argv[2] == "cookies":
        code, length = struct.unpack(">HH", options[:4])
        if code == COOKIE:
            return struct.pack(">HH", COOKIE, 24) + options[4:12] + bytes(range(16))
        options = options[4 + length:]
    return b""


def respond(query, client):
    labels, at = [], HEADER_BYTES
    while query[at]:
        labels.append(query[at + 1:at + 1 + query[at]].decode().lower())
        at += 1 + query[at]
    question, opt = query[HEADER_BYTES:at + 5], query[at + 5:]
    os.write(1, (".".join(labels) + "\n").encode())
    exists = labels[-1:] in ([], ["example"])
    if labels[-2:] == ["slow", "example"]:
        time.sleep(max(0, ready_times.setdefault(labels[0], time.monotonic() + 1.5) - time.monotonic()))
    has_address = exists and question[-4:-2] == struct.pack(">H", A)
    header = struct.pack(">5H", 0x8180 | (0 if exists else NXDOMAIN), 1, has_address, not has_address, bool(opt))
    address = record(b"\xc0\x0c", A, 1, 60, socket.inet_aton("192.0.2.80"))
    soa = record(b"\0", SOA, 1, 900, struct.pack(">H5I", 0, 1, 1800, 900, 604800, 900))
    own_opt = record(b"\0", OPT, 1232, 0, cookie_for(opt[OPT_BYTES:])) if opt else b""
    listener.sendto(query[:2] + header + question + (address if has_address else soa) + own_opt, client)


ready_times = {}
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind((sys.argv[1], 53))
while True:
    threading.Thread(target=respond, args=listener.recvfrom(4096), daemon=True).start()
