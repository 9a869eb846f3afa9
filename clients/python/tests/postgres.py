"""A PostgreSQL server on loopback, which a test can restart."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from conftest import until

NOBODY = 65534
PORT = "7793"


class Postgres:
    def __init__(self, host):
        program = shutil.which("postgres")
        assert program, "postgres is not on the PATH; worker/copy/tests/install-servers installs it"
        self.programs = Path(program).resolve().parent
        self.folder = tempfile.mkdtemp()
        password = os.urandom(16).hex()
        self.env = {"PGHOST": host, "PGPORT": PORT, "PGUSER": "shop", "PGPASSWORD": password, "PGDATABASE": "postgres"}

        # The server refuses to run as root.
        self.process_options = {"cwd": self.folder}
        if os.getuid() == 0:
            os.chown(self.folder, NOBODY, NOBODY)
            self.process_options |= {"user": NOBODY, "group": NOBODY, "extra_groups": []}

        Path(self.folder, "password").write_text(password)
        command = [self.programs / "initdb", "data", "--username=shop", "--auth=scram-sha-256", "--pwfile=password"]
        command += ["--encoding=UTF8", "--no-locale", "--no-sync"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, **self.process_options)
        self.start()

    def start(self):
        address = ["-h", self.env["PGHOST"], "-p", PORT]
        command = [self.programs / "postgres", "-D", "data", "-F", "-k", "", *address]
        self.process = subprocess.Popen(command, **self.process_options)
        until("PostgreSQL", lambda: subprocess.call([self.programs / "pg_isready", "--quiet", *address]) == 0)

    def stop(self):
        """Does not wait for the clients."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait()

    def close(self):
        self.stop()
        shutil.rmtree(self.folder)
