"""Sends each request to Drover and to MinIO, and compares the replies."""

import re
from collections import Counter
from dataclasses import replace

from . import minio
from .wire import Reply, Request, send

# Fields that describe the server or its users.
IGNORED = re.compile(
    r"connection|date|server|vary|content-security-policy|strict-transport-security|x-(?!amz-).*"
    r"|x-amz-(id-2|request-id)|(.*/)?(Owner|Initiator)/.*"
)
# Each server chooses these values, so only their form is compared.
CHOSEN = {
    r"last-modified": r"\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT",
    r".*(LastModified|CreationDate|Initiated)": r"[\d-]{10}T[\d:]{8}\.\d{3}Z",
    r".*(UploadId|ContinuationToken)|Location": r".+",
}


def comparable(reply: Reply) -> Reply:
    if int(reply["status"]) >= 400:
        return {name: reply.get(name, "") for name in ("status", "root", "Code")}
    return {
        name: "*" if any(re.fullmatch(n, name) and re.fullmatch(v, value) for n, v in CHOSEN.items()) else value
        for name, value in reply.items()
        if not IGNORED.fullmatch(name)
    }


class Pair:
    def __init__(self, nodes: list[str], minio_endpoint: str) -> None:
        self.nodes, self.minio = nodes, minio_endpoint
        # MinIO's counterparts of the values that Drover chose.
        self.aliases: dict[str, str] = {}
        self.outcomes: Counter[tuple[str, str]] = Counter()

    def translate(self, fields: dict[str, str]) -> dict[str, str]:
        return {name: self.aliases.get(value, value) for name, value in fields.items()}

    def send(self, request: Request) -> Reply:
        """Returns Drover's reply. Its nodes take turns."""
        ours = send(self.nodes[self.outcomes.total() % len(self.nodes)], request)
        query, headers = self.translate(request.query), self.translate(request.headers)
        theirs = minio.ask(self.minio, replace(request, query=query, headers=headers))
        for name in {"UploadId", "NextContinuationToken", "last-modified"} & ours.keys() & theirs.keys():
            self.aliases[ours[name]] = theirs[name]
        self.outcomes[request.operation, ours.get("Code", ours["status"])] += 1
        print(request, ours["status"], ours.get("Message", ""), flush=True)
        self.compare(request, comparable(ours), comparable(theirs))
        return ours

    def compare(self, request: Request, ours: Reply, theirs: Reply) -> None:
        different = minio.unexplained(request, ours, theirs)
        assert not different, f"Drover's and MinIO's replies to {request} differ: {different}"
