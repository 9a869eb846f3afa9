"""The package has no import cycles, even counting imports inside functions and under TYPE_CHECKING."""

import ast
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parent.parent / "src/relais_jobs"


def imported_names(path: Path, package: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            source = resolve_name("." * node.level + (node.module or ""), package)
            yield from (f"{source}.{alias.name}" for alias in node.names)


def with_parents(name: str) -> set[str]:
    parts = name.split(".")
    return {".".join(parts[: end + 1]) for end in range(len(parts))}


def import_graph(root: Path) -> dict[str, set[str]]:
    paths = {
        ".".join(path.relative_to(root.parent).with_suffix("").parts).removesuffix(".__init__"): path
        for path in root.rglob("*.py")
    }
    assert paths, f"no modules in {root}"

    graph: dict[str, set[str]] = {module: set() for module in paths}
    for module, path in paths.items():
        package = ".".join(path.parent.relative_to(root.parent).parts)
        for name in imported_names(path, package):
            if loaded := with_parents(name) & paths.keys():
                graph[module].add(max(loaded, key=len))
                # Importing a module also runs each parent's `__init__`, except those that the importer is already in.
                graph[module] |= loaded - with_parents(package)
    return graph


def reachable(graph: dict[str, set[str]], start: str) -> set[str]:
    found: set[str] = set()
    pending = [start]
    while pending:
        new = graph[pending.pop()] - found
        found |= new
        pending.extend(new)
    return found


def cycles(root: Path) -> set[tuple[str, ...]]:
    """Returns each group of modules that import each other, directly or indirectly."""
    graph = import_graph(root)
    reach = {module: reachable(graph, module) for module in graph}
    groups = (sorted(other for other in reach[module] if module in reach[other]) for module in graph)
    return {tuple(group) for group in groups if group}


def test_the_package_has_no_import_cycles() -> None:
    found = cycles(PACKAGE)
    assert not found, "\n".join(f"these modules import each other: {', '.join(group)}" for group in sorted(found))


@pytest.mark.parametrize(
    "source",
    [
        "import shop.orders",
        "from . import orders",
        "def load():\n    from .orders import Order",
        "if TYPE_CHECKING:\n    from shop.orders import Order",
        "from .orders.models import Order",
    ],
)
def test_a_planted_cycle_is_found(tmp_path: Path, source: str) -> None:
    root = tmp_path / "shop"
    (root / "orders").mkdir(parents=True)
    (root / "__init__.py").write_text("from .app import App")
    (root / "orders/__init__.py").write_text("from ..app import App")
    (root / "orders/models.py").touch()
    (root / "app.py").touch()
    assert not cycles(root)

    (root / "app.py").write_text(source)
    assert cycles(root) == {("shop.app", "shop.orders")}
