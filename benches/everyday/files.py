"""File copies, beside rclone."""

from __future__ import annotations

import getpass
import os
import signal
from contextlib import ExitStack
from pathlib import Path

from servers import free_ports, program, server

from .operation import Operation, Result, Suite, shell

RCLONE = "rclone --config /dev/null"


def start_sshd(stack: ExitStack) -> int:
    (port,), here = free_ports(1), Path.cwd()
    shell("ssh-keygen -qN '' -t ed25519 -f host && ssh-keygen -qN '' -t ed25519 -f user")
    Path("sshd.conf").write_text(
        f"ListenAddress 127.0.0.1:{port}\nHostKey {here}/host\nAuthorizedKeysFile {here}/user.pub\nStrictModes no\n"
        "PidFile none\nPasswordAuthentication no\nKbdInteractiveAuthentication no\nSubsystem sftp internal-sftp\n"
    )
    if os.getuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)

    probe = ["ssh-keyscan", "-p", str(port), "127.0.0.1"]
    stack.enter_context(server([program("sshd"), "-D", "-e", "-f", f"{here}/sshd.conf"], probe, signal.SIGTERM))
    return port


def prepare(stack: ExitStack, rows: int) -> Suite:
    port, here, user = start_sshd(stack), Path.cwd(), getpass.getuser()
    megabytes, small_files = max(1, rows // 1_250), max(1, rows // 100)
    shell(f"head -c {megabytes}MB /dev/urandom > large")
    for number in range(small_files):
        file = Path(f"small/{number % 50}/{number}.txt")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(os.urandom(500 + number % 7_000))

    address = f'host=127.0.0.1 port={port} user={user} path={here} "host_key=$(cat host.pub)"'
    node_setup = [
        "relais secrets set ssh < user",
        f"relais connections set partner sftp {address} --secret private_key=ssh",
    ]
    remote = f":sftp,host=127.0.0.1,port={port},user={user},key_file=user,disable_hashcheck:{here}"
    reset = "rm -rf target; mkdir target; sync"
    upload = Operation(
        f"{megabytes} MB over SFTP",
        Result(reset, "cmp large target/large"),
        f"relais copy {here}/large partner:target/large",
        f"{RCLONE} copyto large {remote}/target/large",
    )
    copy = Operation(
        f"{small_files} small files",
        Result(reset, "diff -r small target"),
        f"relais copy {here}/small/ {here}/target/",
        f"{RCLONE} copy small target && sync",
    )
    return Suite(node_setup, [upload, copy])
