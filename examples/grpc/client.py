"""Adds 1 to a tally 300 times, through the endpoints in the arguments. Each call is sent twice and applied once."""

import itertools
import sys

import grpc
from tally_pb2 import Amount
from tally_pb2_grpc import TallyStub

members = itertools.cycle([TallyStub(grpc.insecure_channel(endpoint)) for endpoint in sys.argv[1:]])
tally = next(members)

try:
    tally.Add(Amount(value=1), timeout=10)
    sys.exit("a call without a grain was answered")
except grpc.RpcError as error:
    assert dict(error.trailing_metadata())["grain-ran"] == "no", error

for number, _ in itertools.product(range(1, 301), range(2)):
    while True:
        try:
            metadata = [("grain", "votes"), ("user", "alice"), ("once", f"vote-{number}")]
            total = tally.Add(Amount(value=1), metadata=metadata, timeout=10)
            break
        except grpc.RpcError as error:
            if error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                raise
            print(f"call {number} fails over to the next member: {error.code().name}")  # safe with an idempotency key
            tally = next(members)
    assert total.sum == number, total
