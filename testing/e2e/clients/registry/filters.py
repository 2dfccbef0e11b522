# mypy: disallow-untyped-defs
"""Random filter expressions over the fields of Consul's records, with some that are misspelt, mistyped or malformed."""

import json
import random

# Each selector with the operators that suit it, and values that some records have.
Selectors = dict[str, tuple[list[str], list[str]]]

EQUALS = ["==", "!="]
CONTAINS = ["in", "not in", "contains", "not contains"]
EMPTY = ["is empty", "is not empty"]
MATCHES = ["matches", "not matches"]
TEXT = EQUALS * 2 + CONTAINS + MATCHES
BLANK = (TEXT, ["", "x"])
ADDRESS = (TEXT, ["127.0.0.2", "127.0.0.3", ""])
NUMBER = (EQUALS, ["0", "1", "80", "0x50", "0120", "-1"])
FLAG = (EQUALS, ["true", "false", "1", "F", "True"])
TAGS = (CONTAINS + EMPTY, ["v1", "V1", "canary", "a b"])
NODE_NAME = (TEXT, ["DB1", "db1", "cache"])
INSTANCE_ID = (TEXT, ["Web-1", "web-1", "api", "own-1", ""])
SERVICE_NAME = (TEXT, ["web", "api", "own-a", ""])
CHECK_ID = (TEXT, ["Disk", "api:up", "own"])


def below(prefix: str, selectors: Selectors) -> Selectors:
    return {prefix + name: choices for name, choices in selectors.items()}


def text_map(name: str, key: str, values: list[str]) -> Selectors:
    return {name: (CONTAINS + EMPTY, [key, "other"]), f"{name}.{key}": (TEXT, values), f'{name}["{key}"]': (TEXT, values)}


META = text_map("Meta", "env", ["prod", "test", ""])
MACHINE: Selectors = {
    "ID": (TEXT, ["", "aaaa"]), "Node": NODE_NAME, "Address": ADDRESS, "Datacenter": (TEXT, ["east", ""]),
    **text_map("TaggedAddresses", "wan", ADDRESS[1]),
}  # fmt: skip
INSTANCE: Selectors = {
    "Kind": BLANK, "ID": INSTANCE_ID, "Tags": TAGS, "Address": ADDRESS, "Port": NUMBER, **META, "EnableTagOverride": FLAG,
    "Weights.Passing": NUMBER, "Weights.Warning": NUMBER,
    "TaggedAddresses": (CONTAINS + EMPTY, ["wan", "lan_ipv4"]), "TaggedAddresses.wan.Address": ADDRESS, "TaggedAddresses.wan.Port": NUMBER,
}  # fmt: skip
MESH: Selectors = {
    "Connect.Native": FLAG, "Proxy.DestinationServiceName": BLANK, "Proxy.DestinationServiceID": BLANK, "Proxy.LocalServiceAddress": BLANK,
    "Proxy.LocalServicePort": NUMBER, "Proxy.MeshGateway.Mode": BLANK, "Proxy.Expose.Checks": FLAG, "Proxy.Expose.Paths.Path": BLANK,
    "Proxy.Upstreams": (EMPTY, ["x"]), "Proxy.Upstreams.DestinationName": BLANK, "Proxy.Upstreams.LocalBindPort": NUMBER,
}  # fmt: skip

NODE = MACHINE | META
AGENT_SERVICE = INSTANCE | {"Service": SERVICE_NAME}
NODE_SERVICE = AGENT_SERVICE | MESH
CATALOG_SERVICE = MACHINE | below("Node", META) | below("Service", INSTANCE | MESH | {"Name": SERVICE_NAME})
CHECK: Selectors = {
    "Node": NODE_NAME, "CheckID": CHECK_ID, "Name": BLANK, "Status": (TEXT, ["passing", "warning", "critical"]), "Notes": BLANK,
    "Output": BLANK, "ServiceID": INSTANCE_ID, "ServiceName": SERVICE_NAME, "ServiceTags": TAGS, "Type": (TEXT, ["", "ttl"]),
}  # fmt: skip
HEALTH = below("Node.", NODE) | below("Service.", NODE_SERVICE) | below("Checks.", CHECK) | {"Checks": (EMPTY, ["x"])}


def without_names(selectors: Selectors) -> Selectors:
    return {name: choices for name, choices in selectors.items() if choices not in (NODE_NAME, INSTANCE_ID, CHECK_ID)}


def expression(rng: random.Random, selectors: Selectors, depth: int = 2) -> str:
    if depth == 0 or rng.random() < 0.7:
        return comparison(rng, selectors)
    forms = ["{} and {}", "{} or {}", "not {}", "({})", "not ( {} or {} )", "{} or {} and {}"] * 8 + ["({}", "{} and", "{} AND {}"]
    return rng.choice(forms).format(*(expression(rng, selectors, depth - 1) for _ in range(3)))


def comparison(rng: random.Random, selectors: Selectors) -> str:
    selector, (operators, values) = rng.choice(list(selectors.items()))
    # Listed: a text can be tested with `is empty`.
    operator = rng.choice(TEXT + EMPTY if operators != TEXT and rng.random() < 0.1 else operators)
    value = rng.choice(["x", "1.5", "", "("] if rng.random() < 0.04 else values)
    if rng.random() < 0.06 and operator not in EMPTY:
        parent = selector.rpartition(".")[0]
        selector = rng.choice([selector[:-1], selector.lower(), f"{selector}.x", parent])
    if operator in MATCHES:
        value = rng.choice([value, f"^{value}$", f"(?i){value[:2]}.+"])
        if "Meta" in selector or "TaggedAddresses" in selector:
            # Listed: in Consul, a missing key matches every pattern.
            operator = "not matches"
    value = rng.choice([json.dumps(value), f"`{value}`", *([value] if value.isalpha() or value in ("0", "1", "80", "-1") else [])])
    if operator in EMPTY:
        return f"{selector} {operator}"
    return f"{value} {operator} {selector}" if operator in ("in", "not in") else f"{selector} {operator} {value}"
