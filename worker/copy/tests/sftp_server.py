"""An SFTP subsystem with the habits of servers that are not OpenSSH.

Its handles are not UTF-8, it has no extensions, and its rename replaces no file. A file can be written only through the
handle that has created it. Its arguments add more habits:

mailbox     A file is gone when a handle that has read it is closed.
no-fstat    FSTAT is refused.
fstat-zero  FSTAT reports a size of zero.
no-size     Attributes have no size.
half-size   Attributes understate the size.
no-type     The permissions have no bits for the file's type.
"""

import os
import stat
import struct
import sys

OPEN, CLOSE, READ, WRITE, LSTAT, FSTAT = 3, 4, 5, 6, 7, 8
OPENDIR, READDIR, REMOVE, MKDIR, STAT, RENAME = 11, 12, 13, 14, 17, 18
OK, END, MISSING, FAILURE, UNSUPPORTED = 0, 1, 2, 4, 8


def string(data):
    return struct.pack(">I", len(data)) + data


def status(code):
    return 101, struct.pack(">I", code) + string(b"status %d" % code) + string(b"")


def attributes(found, hides_size=False):
    size = 0 if hides_size else found.st_size // (2 if "half-size" in sys.argv else 1)
    head = struct.pack(">I", 12) if "no-size" in sys.argv else struct.pack(">IQ", 13, size)
    mode = stat.S_IMODE(found.st_mode) if "no-type" in sys.argv else found.st_mode
    return head + struct.pack(">III", mode, 0, int(found.st_mtime))


class Request:
    def __init__(self, data):
        self.rest = data

    def take(self, size):
        taken, self.rest = self.rest[:size], self.rest[size:]
        return taken

    def number(self, size=4):
        return int.from_bytes(self.take(size), "big")

    def string(self):
        return self.take(self.number())


class Server:
    def __init__(self):
        self.handles = {}
        self.count = 0

    def handle(self, thing):
        self.count += 1
        name = b"\xff\xfe" + struct.pack(">I", self.count)
        self.handles[name] = thing
        return 102, string(name)

    def by_path(self, kind, path, request):
        if kind == OPEN:
            writes = request.number() & 2
            if writes and os.path.exists(path):
                return status(UNSUPPORTED)
            return self.handle(open(path, "xb" if writes else "rb", buffering=0))
        if kind == OPENDIR:
            return self.handle(list(os.scandir(path)))
        if kind in (LSTAT, STAT):
            return 105, attributes(os.stat(path))
        if kind == RENAME:
            os.link(path, request.string())
        if kind in (REMOVE, RENAME):
            os.remove(path)
        elif kind == MKDIR:
            os.mkdir(path)
        else:
            return status(UNSUPPORTED)
        return status(OK)

    def by_handle(self, kind, name, request):
        thing = self.handles[name]
        if kind == READ:
            offset = request.number(8)
            data = os.pread(thing.fileno(), request.number(), offset)
            return (103, string(data)) if data else status(END)
        if kind == FSTAT:
            if "no-fstat" in sys.argv:
                return status(FAILURE)
            return 105, attributes(os.fstat(thing.fileno()), "fstat-zero" in sys.argv)
        if kind == READDIR:
            if not thing:
                return status(END)
            entry = thing.pop()
            line = stat.filemode(entry.stat().st_mode).encode() + b" 1 bank bank " + entry.name
            return 104, struct.pack(">I", 1) + string(entry.name) + string(line) + attributes(entry.stat())
        if kind == WRITE:
            offset = request.number(8)
            os.pwrite(thing.fileno(), request.string(), offset)
        elif not isinstance(self.handles.pop(name), list):
            thing.close()
            if "mailbox" in sys.argv and thing.mode == "rb":
                os.remove(thing.name)
        return status(OK)

    def answer(self, kind, request):
        serve = self.by_handle if kind in (CLOSE, READ, WRITE, FSTAT, READDIR) else self.by_path
        try:
            return serve(kind, request.string(), request)
        except FileNotFoundError:
            return status(MISSING)
        except (KeyError, OSError):
            return status(FAILURE)


def main():
    server = Server()
    while length := sys.stdin.buffer.read(4):
        request = Request(sys.stdin.buffer.read(int.from_bytes(length, "big")))
        kind, number = request.number(1), request.number()
        # The first request asks for the version, which stands in the place of the number.
        number, (reply, body) = (3, (2, b"")) if kind == 1 else (number, server.answer(kind, request))
        sys.stdout.buffer.write(string(struct.pack(">BI", reply, number) + body))
        sys.stdout.buffer.flush()


main()
