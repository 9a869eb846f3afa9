"""The files of deploy/release, in the folder RELAIS_RELEASE_FILES. The guest installs the packages and the archive."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parents[2]
START_CLUSTER = """
relais dev --http 127.0.0.1:28700 --listen 127.0.0.1:28800 > dev.log 2>&1 &
trap "kill $!; wait" EXIT
until grep -q 'Ctrl-C stops all nodes' dev.log; do kill -0 $! || { cat dev.log >&2; exit 1; }; sleep 0.1; done
export RELAIS_ADDR=127.0.0.1:28700,127.0.0.1:28701,127.0.0.1:28702
"""


@pytest.fixture
def files():
    return Path(os.environ["RELAIS_RELEASE_FILES"]).resolve()


@pytest.fixture
def shell(files, tmp_path):
    """Runs a script with no variable of this machine, and without Rust."""
    env = {"PATH": f"{tmp_path}/venv/bin:/usr/bin:/bin", "HOME": str(tmp_path), "FILES": str(files)}

    def run(script):
        return subprocess.check_output(["timeout", "300", "bash", "-euc", script], cwd=tmp_path, env=env, text=True)

    return run


def install_wheels(shell):
    shell(f'{sys.executable} -m venv venv; pip install --no-index "$FILES"/*.whl')


def test_each_file_has_its_checksum(shell):
    checked = shell('cd "$FILES"; sha256sum --check SHA256SUMS')
    assert sorted(re.findall(r"\.(\w+): OK", checked)) == ["deb", "gz", "rpm", "tgz", "txt", "whl", "whl"]


def test_the_program_is_stripped_and_needs_only_the_c_library(shell):
    headers = shell('tar xf "$FILES"/*.tar.gz; readelf --sections --dynamic --wide relais-*/relais')
    assert ".symtab" not in headers

    libraries = set(re.findall(r"Shared library: \[lib(\w+)", headers))
    assert {"c"} <= libraries <= {"c", "dl", "gcc_s", "m", "pthread"}


def test_the_debian_package_asks_for_the_same_glibc_as_the_wheel(shell):
    [minor] = re.findall(r"manylinux_2_(\d+)", shell('ls "$FILES"'))
    assert f"libc6 (>= 2.{minor})" in shell('dpkg --field "$FILES"/*.deb Depends')


def test_each_copy_of_the_program_comes_with_the_notices(shell, files):
    notices = (files / "NOTICES.txt").read_text()
    for part in ("actix-web v", "Mozilla Public License", "jemalloc", "Zstandard", "Preact"):
        assert part in notices
    assert "proptest v" not in notices

    for listing in ("tar tf *.gz", "dpkg --contents *.deb", "rpm -qlp *.rpm", "python3 -m zipfile -l relais-*.whl"):
        assert "NOTICES.txt" in shell(f'cd "$FILES"; {listing}')


def quickstart_script():
    """Joins the quickstart's examples into one script, following the test comments that the page uses."""
    page = (PROJECT / "docs/start/quickstart.md").read_text()
    script = ""
    for comment, language, code in re.findall(r"(?:<!-- test: ((?:(?!-->).)*) -->\n)?(?:```(\w+)[^\n]*\n(.*?)```|\n)", page, re.DOTALL):
        verb, _, argument = comment.partition(" ")
        if verb == "run":
            script += argument + "\n"
        elif verb in ("save", "append"):
            script += f"cat {'>' if verb == 'save' else '>>'} {argument} <<'END_OF_FILE'\n{code}END_OF_FILE\n"
        elif verb == "fails":
            script += f"{code.rstrip()} && exit 1\n"
        elif verb == "replace":
            script += code.replace(*argument.split(" with ", 1))
        elif not verb:
            script += code if language == "sh" else ""
        else:
            assert verb == "skip,", f"unsupported test comment: {comment}"
    return script


def test_the_tutorial_passes_from_the_wheel(shell):
    began = time.monotonic()
    install_wheels(shell)
    assert shell(START_CLUSTER + "relais submit --follow -- echo hello") == "hello\n"
    print(f"from the wheel to the first job: {time.monotonic() - began:.1f} s")

    printed = shell("mkdir tutorial; cd tutorial" + START_CLUSTER + quickstart_script())
    for promised in ("we sold 7 items", "sales failed", "sales recovered"):
        assert promised in printed


def test_pytest_finds_the_fixture_and_the_program(shell, tmp_path):
    install_wheels(shell)
    subprocess.run([tmp_path / "venv/bin/pip", "install", "--quiet", "pytest"], check=True)
    manual = "".join((PROJECT / "docs" / folder / "python.md").read_text() for folder in ("guides", "reference"))
    for name, code in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", manual, re.DOTALL):
        (tmp_path / name).write_text(code)

    assert "1 passed" in shell("PATH=/usr/bin:/bin venv/bin/pytest test_on_a_node.py")
