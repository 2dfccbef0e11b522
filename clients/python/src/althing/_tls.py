"""TLS settings that follow their files."""

import logging
import os
import ssl


class TlsFiles:
    """The paths of the trusted CAs, a client certificate and its key. Each new connection uses their latest usable contents."""

    def __init__(self, ca: str | None = None, cert: str | None = None, key: str | None = None) -> None:
        self._paths = (ca, cert, key if cert else None)
        self._loaded = self._versions(), self._load()

    def _latest(self) -> ssl.SSLContext:
        try:
            if (versions := self._versions()) != self._loaded[0]:
                self._loaded = versions, self._load()
        except OSError as error:
            logging.getLogger("althing").warning("the previous certificates stay in use: %s", error)
        return self._loaded[1]

    def _versions(self) -> list[tuple[int, int, int]]:
        return [(it.st_ino, it.st_mtime_ns, it.st_size) for it in map(os.stat, filter(None, self._paths))]

    def _load(self) -> ssl.SSLContext:
        ca, cert, key = self._paths
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
        return context
