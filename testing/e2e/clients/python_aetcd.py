"""The Python package aetcd, for asyncio, against one endpoint.

    python_aetcd.py HOST:PORT

Prints one line a claim. The package has neither elections nor TLS, and does not show a watch's progress. It can be a user; what
administers users here are the stubs that it was generated with.
"""

import asyncio
import sys

import aetcd
from aetcd import rpc

ENDPOINT = sys.argv[1]


def claim(text, holds):
    print(("ok   " if holds else "FAIL ") + text)
    if not holds:
        sys.exit(1)


async def refused(call, words):
    """Whether `call` fails, and says `words`."""
    try:
        await call
        return False
    except Exception as error:  # the package wraps only some codes in exceptions of its own
        return words in str(error)


def connect(**more):
    host, port = ENDPOINT.split(":")
    return aetcd.Client(host=host, port=int(port), timeout=10, **more)


async def keys(client):
    await client.delete_prefix(b"aio/")
    await client.put(b"aio/a", b"1")
    found = await client.get(b"aio/a")
    claim("put and get", (found.value, found.version) == (b"1", 1))
    await client.put(b"aio/b", b"2")
    both = await client.get_prefix(b"aio/", sort_order="descend")
    claim("get_prefix, sorted", [kv.value for kv in both] == [b"2", b"1"])
    claim("put returns the previous value", (await client.put(b"aio/b", b"3", prev_kv=True)).prev_kv.value == b"2")
    swapped = [await client.replace(b"aio/a", b"1", new) for new in (b"3", b"4")]
    claim("replace: compare and swap", swapped == [True, False])
    claim("delete returns the previous value", (await client.delete(b"aio/b", prev_kv=True)).prev_kv.value == b"3")


async def transactions(client):
    is_, put, get = client.transactions, client.transactions.put, client.transactions.get
    succeeded, responses = await client.transaction(
        compare=[is_.value(b"aio/a") == b"3", is_.version(b"aio/a") > 0],
        success=[put(b"aio/t", b"then"), get(b"aio/a")],
        failure=[put(b"aio/t", b"else")],
    )
    claim("txn: then", succeeded and responses[1][0][0] == b"3")
    succeeded, _ = await client.transaction(
        compare=[is_.create(b"aio/absent") != 0],
        success=[put(b"aio/t", b"then")],
        failure=[put(b"aio/t", b"else")],
    )
    claim("txn: else", not succeeded and (await client.get(b"aio/t")).value == b"else")


async def watches(client):
    revision = (await client.get(b"aio/a")).mod_revision
    watch = await client.watch(b"aio/a", start_revision=revision, prev_kv=True)
    events = aiter(watch)
    claim("watch: from a revision on", (await anext(events)).kv.value == b"3")
    await client.put(b"aio/a", b"5")
    event = await anext(events)
    claim("watch: live, with the previous value", (event.kv.value, event.prev_kv.value) == (b"5", b"3"))
    await client.delete(b"aio/a")
    claim("watch: a delete", (await anext(events)).kind == "DELETE")
    await watch.cancel()

    watch = await client.watch_prefix(b"aio/w/")
    events = aiter(watch)
    await asyncio.gather(*(client.put(b"aio/w/%d" % i, b"x") for i in range(100)))
    revisions = [(await anext(events)).kv.mod_revision for _ in range(100)]
    claim("watch: a hundred puts at once, in order", revisions == sorted(set(revisions)))
    await watch.cancel()


async def leases(client):
    lease = await client.lease(30)
    await client.put(b"aio/leased", b"x", lease=lease)
    claim("lease: keep alive", (await lease.refresh()).TTL == 30)
    claim("lease: time to live and keys", 0 < await lease.remaining_ttl() <= 30 and list(await lease.keys()) == [b"aio/leased"])
    await lease.revoke()
    claim("lease: revoke deletes its keys", await client.get(b"aio/leased") is None)
    await client.put(b"aio/short", b"x", lease=await client.lease(2))
    expiry = await client.watch_once(b"aio/short", timeout=10, kind=aetcd.EventKind.DELETE)
    claim("lease: expiry deletes its keys", expiry.kind == "DELETE")


async def locks(client):
    async with client.lock(b"aio-lock", ttl=20) as held:
        claim("lock: held", await held.is_acquired())
        claim("lock: a second holder waits", not await client.lock(b"aio-lock", ttl=20).acquire(timeout=1))
    async with client.lock(b"aio-lock", ttl=20) as again:
        claim("lock: free after release", await again.is_acquired())


async def users(client):
    """Turns authentication on, and off again."""
    auth = rpc.AuthStub(client.channel)
    reach = rpc.Permission(permType=rpc.Permission.READWRITE, key=b"aio/", range_end=b"aio0")
    await auth.UserAdd(rpc.AuthUserAddRequest(name="root", password="rootpwd"))
    await auth.UserGrantRole(rpc.AuthUserGrantRoleRequest(user="root", role="root"))
    await auth.RoleAdd(rpc.AuthRoleAddRequest(name="aio"))
    await auth.RoleGrantPermission(rpc.AuthRoleGrantPermissionRequest(name="aio", perm=reach))
    await auth.UserAdd(rpc.AuthUserAddRequest(name="aio", password="aiopwd"))
    await auth.UserGrantRole(rpc.AuthUserGrantRoleRequest(user="aio", role="aio"))
    await auth.AuthEnable(rpc.AuthEnableRequest())

    claim("auth: who names no user is refused", await refused(client.get(b"aio/t"), "user name is empty"))
    wrong = connect(username="aio", password="guess")
    claim("auth: a wrong password is refused", await refused(wrong.connect(), "invalid user ID or password"))
    async with connect(username="aio", password="aiopwd") as user:
        await user.put(b"aio/mine", b"1")
        claim("auth: a user writes what their role may", (await user.get(b"aio/mine")).value == b"1")
        claim("auth: and nothing else", await refused(user.put(b"bob/a", b"1"), "permission denied"))

    async with connect(username="root", password="rootpwd") as root:
        auth = rpc.AuthStub(root.channel)
        await auth.AuthDisable(rpc.AuthDisableRequest(), metadata=root.metadata)
        for name in ("root", "aio"):
            await auth.UserDelete(rpc.AuthUserDeleteRequest(name=name))
        await auth.RoleDelete(rpc.AuthRoleDeleteRequest(role="aio"))
    claim("auth: turned off again", (await client.get(b"aio/mine")).value == b"1")


async def main():
    async with connect() as client:
        await keys(client)
        await transactions(client)
        await watches(client)
        await leases(client)
        await locks(client)
        claim("errors: future revision", await refused(client.compact(10**9), "future revision"))
        claim("members", all([member.name async for member in client.members()]))
        claim("status", (await client.status()).version.startswith("3."))
        await users(client)


asyncio.run(main())
