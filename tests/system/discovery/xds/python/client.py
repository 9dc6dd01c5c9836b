"""Calls a gRPC service repeatedly, and prints each result. ../README.md describes the arguments."""

import sys
import time

import grpc

target, calls = sys.argv[1:]
channel = grpc.insecure_channel(target, [("grpc.enable_retries", 0)])
place = channel.unary_unary("/shop.Orders/Place")  # without serializers, messages are bytes
for _ in range(int(calls)):
    start = time.monotonic()
    try:
        result, text = "CALLED", place(b"", timeout=5).decode()
    except grpc.RpcError as error:
        result, text = "FAILED", f"{error.code().name} {error.details()}".replace("\n", " ")
    print(result, round(1000 * (time.monotonic() - start)), text, flush=True)
    time.sleep(0.2)
