# Registers as "web", and watches that service. Run it with: python3 main.py
import json
import os
import signal
import sys
import threading
import time
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

API = "http://127.0.0.1:8500/v1"
WATCH = "/health/service/web?passing&stale&wait=1m&index="
HEADERS = {"X-Consul-Token": os.getenv("CONSUL_HTTP_TOKEN", "")}
SERVICE = {
    "Name": "web",
    "Port": 8080,
    "Check": {"TCP": ":8080", "Interval": "1s"},
}


def send(method, path, body=None):
    request = Request(API + path, body, HEADERS, method=method)
    with urlopen(request, timeout=90) as response:
        return response.read(), response.headers["X-Consul-Index"]


def register_and_watch():
    send("PUT", "/agent/service/register", json.dumps(SERVICE).encode())
    index = "0"
    while True:
        content, index = send("GET", WATCH + index)
        print("healthy instances:", len(json.loads(content)), flush=True)


class Hello(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()


server = ThreadingHTTPServer(("", 8080), Hello)
threading.Thread(target=server.serve_forever, daemon=True).start()
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
try:
    while True:
        try:
            register_and_watch()
        except (OSError, HTTPException) as error:
            print(error, file=sys.stderr)
            time.sleep(1)
finally:
    try:
        send("PUT", "/agent/service/deregister/web")
    except (OSError, HTTPException) as error:
        print(error, file=sys.stderr)
    time.sleep(5)
