"""client.py HOST PORT COUNT|FILE: requests the shop COUNT times, or 20 times a second until FILE exists. Each request has a new
lookup and connection. Prints how often it got each page or error, as JSON."""
import collections, json, os, socket, sys, time

host, port, end = sys.argv[1:]


def request():
    try:
        # Only the first address: another attempt would hide a lost request.
        address = socket.getaddrinfo(host, port, socket.AF_INET, socket.SOCK_STREAM)[0][4]
        with socket.create_connection(address, timeout=60) as connection:
            connection.sendall(b"GET / HTTP/1.0\r\nHost: shop\r\n\r\n")
            head, _, page = connection.makefile().read().partition("\n\n")
        return page.strip() if head[8:12] == " 200" else f"error: {head[:12]}"
    except OSError as error:
        return f"error: {error}"


seen = collections.Counter()
if end.isdigit():
    seen.update(request() for _ in range(int(end)))
else:
    while not os.path.exists(end):
        seen[request()] += 1
        time.sleep(0.05)
print(json.dumps(seen))
