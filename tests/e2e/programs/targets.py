"""Calls a gRPC method through a target that lists several addresses.

Usage: targets.py ADDRESS METHOD [CERTS_DIR]
"""

import sys
from pathlib import Path

import grpc


def connect(target: str, certs: list[str]) -> grpc.Channel:
    if not certs:
        return grpc.insecure_channel(target)
    files = [Path(certs[0], name).read_bytes() for name in ("ca.crt", "client.root.key", "client.root.crt")]
    # No certificate can name a list.
    options = [("grpc.ssl_target_name_override", "127.0.0.1"), ("grpc.default_authority", "127.0.0.1:1,2%20")]
    return grpc.secure_channel(target, grpc.ssl_channel_credentials(*files), options)


def main() -> None:
    address, method, *certs = sys.argv[1:]
    with connect(f"ipv4:{address},{address}", certs) as channel:
        # Each new timeout enters HPACK's table, so the authority is evicted and sent again.
        for index in range(300):
            channel.unary_unary(method)(b"", timeout=60 * 1.04**index)


if __name__ == "__main__":
    main()
