"""Like lookups.c, with one channel of c-ares, as Envoy and aiohttp have it."""
import itertools
import os
import queue
import sys
import threading
import time

import pycares

RESULTS = {None: "found", pycares.errno.ARES_ENOTFOUND: "denied", pycares.errno.ARES_ENODATA: "denied"}

assert tuple(map(int, pycares.ARES_VERSION.split(".")[:2])) >= (1, 34), "this c-ares has no cookies"
# Beside quick names, the default of three tries can end after a second, which a slow name or a busy machine exceeds.
channel = pycares.Channel(tries=7)


def look_up(pattern):
    errors = queue.Queue()
    for count in itertools.count():
        name = pattern.replace("*", f"ares{os.getpid()}-{count}")
        channel.getaddrinfo(name, None, callback=lambda _, error: errors.put(error))
        os.write(1, f"{pattern} {RESULTS.get(errors.get(), 'failed')}\n".encode())
        time.sleep(0.05)


for argument in sys.argv[1:]:
    threading.Thread(target=look_up, args=[argument]).start()
