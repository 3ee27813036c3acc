"""A server that takes a step for each argument, and then sleeps."""
import ctypes
import socket
import sys
import time

IO_URING_SETUP = 425

for step in sys.argv[1:]:
    verb, _, argument = step.partition("=")
    if verb == "uring":
        ctypes.CDLL(None).syscall(IO_URING_SETUP, 0, 0)
    elif verb == "listen":
        listener = socket.create_server((argument, 7000))
        print(f"serving {argument}", flush=True)
    elif verb == "fail":
        sys.exit(argument or 1)
    elif verb == "echo":
        udp = socket.socket(type=socket.SOCK_DGRAM)
        udp.bind(("", 7000))
        time.sleep(0.1)
        if argument != "n1":
            udp.sendto(b"ping", ("n1", 7000))
        while True:
            udp.sendto(*udp.recvfrom(10))
time.sleep(10**6)
