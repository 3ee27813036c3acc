"""Pottery's Redlock on three independent Redis servers."""
import contextlib

import web
from pottery import Redlock, ReleaseUnlockedLock
from redis import Redis

masters = [Redis(host=host, socket_timeout=0.2, retry=None) for host in ("a", "b", "c")]
held = {}


def lock(key, owner, lease_ms):
    redlock = Redlock(key=key, masters=masters, auto_release_time=int(lease_ms) / 1000)
    is_granted = redlock.acquire(blocking=False)
    if is_granted:
        held[owner] = redlock
    return is_granted


def unlock(key, owner):
    # The lease may have ended, or this process may have restarted.
    with contextlib.suppress(ReleaseUnlockedLock, KeyError):
        held.pop(owner).release()


web.serve(lock, unlock)
