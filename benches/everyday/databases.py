"""Table copies, beside psql and the MariaDB client."""

from __future__ import annotations

import getpass
import os
import shlex
import signal
from contextlib import ExitStack
from pathlib import Path

from servers import KEY, PSQL, free_ports, program, server, start_postgres

from .operation import Operation, Result, Suite, shell

COLUMNS = {
    "id": "bigint PRIMARY KEY",
    "customer": "integer",
    "amount": "decimal(12, 2)",
    "placed": "timestamp(3)",
    "status": "varchar(10)",
    "note": "text",
}
DEFINITION = ", ".join(f"{name} {kind}" for name, kind in COLUMNS.items())
ROWS = """SELECT n, abs(hashint4(n) % 100000), hashint4(-n) % 1000000 / 100.0,
    timestamp '2020-01-01' + n * interval '1.001 s', (ARRAY['new', 'paid', 'sent'])[n % 3 + 1], md5(n::text)
    FROM generate_series(1, {rows}) n"""

EMPTY = "TRUNCATE copied"
HALF_FULL = f"""{EMPTY}; INSERT INTO copied SELECT * FROM orders WHERE id % 2 = 0;
    UPDATE copied SET status = 'old' WHERE id % 20 = 0"""
STAGE = "CREATE TEMPORARY TABLE stage (LIKE copied)"
CHANGES = ", ".join(f"{name} = excluded.{name}" for name in COLUMNS if name != "id")
MERGE = f"INSERT INTO copied TABLE stage ON CONFLICT (id) DO UPDATE SET {CHANGES}"
LOAD_DATA = "LOAD DATA LOCAL INFILE 'orders.csv' INTO TABLE {table} FIELDS TERMINATED BY ',' IGNORE 1 LINES"


def psql(*statements: str) -> str:
    return shlex.join(["psql", "-XqAt1", "-vON_ERROR_STOP=1", *(f"--command={sql}" for sql in statements)])


def mariadb(sql: str) -> str:
    options = "--no-defaults --socket=maria/socket --user=root --local-infile --batch --quick --skip-column-names"
    return f"mariadb {options} --database=bench --execute={shlex.quote(sql)}"


def in_postgres(reset: str) -> Result:
    difference = "(TABLE orders EXCEPT ALL TABLE copied) UNION ALL (TABLE copied EXCEPT ALL TABLE orders) LIMIT 1"
    return Result(f"{psql(reset)} && {shlex.join([*PSQL, 'CHECKPOINT'])}", f'test -z "$({psql(difference)})"')


def operations() -> list[Operation]:
    csv, here = Path("orders.csv").resolve(), Path.cwd()
    export, from_pipe = psql("COPY orders TO STDOUT"), psql("COPY copied FROM STDIN")
    checksums = [f"<({mariadb(f'CHECKSUM TABLE {table}')} | cut -f 2)" for table in ["orders", "copied"]]
    in_mariadb = Result(mariadb(EMPTY), f"cmp {' '.join(checksums)}")
    # Fractions of a second can be written in several ways, so the file is compared after loading it.
    reload = psql(EMPTY, r"\copy copied FROM out/orders.csv CSV HEADER")
    in_file = Result("rm -rf out; mkdir out", f"{reload} && {in_postgres(EMPTY).check}")

    return [
        Operation(
            "first incremental load, with upsert",
            in_postgres(EMPTY),
            "relais copy pg: dwh: --table orders --into copied --upsert id --since-column placed --cursor c$(date +%N)",
            f"{export} | {psql(STAGE, 'COPY stage FROM STDIN', MERGE)}",
        ),
        Operation(
            "upsert into a half-full table",
            in_postgres(HALF_FULL),
            f"relais copy {csv} pg: --into copied --upsert id",
            psql(STAGE, r"\copy stage FROM orders.csv CSV HEADER", MERGE),
        ),
        Operation(
            "PostgreSQL to PostgreSQL",
            in_postgres(EMPTY),
            "relais copy pg: dwh: --table orders --into copied",
            f"{export} | {from_pipe}",
        ),
        Operation(
            "MariaDB to PostgreSQL",
            in_postgres(EMPTY),
            "relais copy maria: dwh: --table orders --into copied",
            f"{mariadb('SELECT * FROM orders')} | {from_pipe}",
        ),
        Operation(
            "CSV into PostgreSQL",
            in_postgres(EMPTY),
            f"relais copy {csv} pg: --into copied",
            psql(r"\copy copied FROM orders.csv CSV HEADER"),
        ),
        Operation(
            "CSV into MariaDB",
            in_mariadb,
            f"relais copy {csv} maria: --into copied",
            mariadb(LOAD_DATA.format(table="copied")),
        ),
        Operation(
            "PostgreSQL to CSV",
            in_file,
            f"relais copy pg: {here}/out/orders.csv --table orders",
            psql(r"\copy orders TO out/orders.csv CSV HEADER") + " && sync out/orders.csv",
        ),
    ]


def start_mariadb(stack: ExitStack) -> int:
    (port,) = free_ports(1)
    home = Path("maria").resolve()
    shared = ["--no-defaults", f"--datadir={home}", f"--user={getpass.getuser()}", "--skip-name-resolve"]
    shell(shlex.join(["mariadb-install-db", *shared, "--skip-test-db", "--auth-root-authentication-method=normal"]))

    setup = Path("users.sql").resolve()
    setup.write_text(f"CREATE DATABASE bench;\nGRANT ALL ON bench.* TO bench@'127.0.0.1' IDENTIFIED BY '{KEY}';\n")
    options = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={home}/socket", f"--init-file={setup}"]
    probe = shlex.split(mariadb("SELECT 1"))
    stack.enter_context(server([program("mariadbd"), *shared, *options], probe, signal.SIGTERM))
    return port


def create_tables(rows: int) -> None:
    tables = [f"CREATE TABLE {table} ({DEFINITION})" for table in ["orders", "copied"]]
    shell(psql(*tables, f"INSERT INTO orders {ROWS.format(rows=rows)}", r"\copy orders TO orders.csv CSV HEADER"))
    shell(shlex.join([*PSQL, "VACUUM (FREEZE, ANALYZE) orders"]))
    shell(mariadb("; ".join([*tables, LOAD_DATA.format(table="orders")]).replace("timestamp", "datetime")))


def prepare(stack: ExitStack, rows: int) -> Suite:
    start_postgres(stack, [])
    mariadb_port = start_mariadb(stack)
    create_tables(rows)

    login = "host=127.0.0.1 user=bench tls=off --secret password=key"
    postgres = f"postgres {login} port={os.environ['PGPORT']} database=postgres"
    node_setup = [
        f"printf %s {KEY} | relais secrets set key",
        f"relais connections set pg {postgres}",
        f"relais connections set dwh {postgres}",
        f"relais connections set maria mysql {login} port={mariadb_port} database=bench",
    ]
    return Suite(node_setup, operations())
