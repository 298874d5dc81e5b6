"""Tests that the compiler rejects tools and applications whose mistakes would otherwise go unnoticed."""

import subprocess

import pytest
from running import ROOT

BUILD = ROOT / ".build/debug"
POLICY = 'func policy() -> ToolPolicy { .once("refund", subject: order) }'


def tool(*members):
    lines = "\n".join(members)
    return f"""
        struct Refund: Tool {{
            static let description = "Refunds an order."
            var order: String
            {lines}
            func run(_ context: ToolContext) -> String {{ "paid" }}
        }}
        """


@pytest.fixture(scope="module")
def errors_of(tmp_path_factory):
    """Returns a function that checks Swift code against the built modules, and returns the compiler's errors."""
    folder = tmp_path_factory.mktemp("declarations")
    module_maps = [
        *ROOT.glob("Sources/Support/C/*/module.modulemap"),
        *ROOT.glob(".build/checkouts/*/Sources/*/include/module.modulemap"),
        *BUILD.glob("[C_]*.build/module.modulemap"),
    ]
    options = ["-swift-version", "6", "-I", BUILD / "Modules", "-module-cache-path", folder / "cache"]
    for path in module_maps:
        options += ["-Xcc", f"-fmodule-map-file={path}"]

    def check(code):
        source = folder / "Sample.swift"
        source.write_text(f"import OrchestraAgents\n{code}")
        command = ["swiftc", "-typecheck", *options, source]
        compiler = subprocess.run(command, capture_output=True, text=True, check=False)
        return compiler.stderr if compiler.returncode else ""

    return check


def test_a_tool_with_a_policy_compiles(errors_of):
    assert errors_of(tool(POLICY)) == ""


@pytest.mark.parametrize(
    ("members", "error"),
    [
        ([], "does not conform to protocol 'Tool'"),
        (["var policy = ToolPolicy.readOnly"], "does not conform to protocol 'Tool'"),
        (["var rules = ToolPolicy.readOnly", "func policy() -> ToolPolicy { rules }"], "'Decodable'"),
        ([POLICY, 'static let approval: ToolApproval? = .required(approvers: "leads")'], "'ToolApproval'"),
        ([POLICY, 'var approval: ToolApproval? = .required(approvers: "leads")'], "'ToolApproval'"),
    ],
)
def test_a_mistaken_tool_does_not_compile(errors_of, members, error):
    assert error in errors_of(tool(*members))


def test_an_mcp_server_needs_a_policy(errors_of):
    assert "policy" in errors_of('let tools: [AgentTool] = [.mcp("shop", only: ["refund"])]')


def test_a_part_in_the_wrong_list_does_not_compile(errors_of):
    assert "Workflow" in errors_of(tool(POLICY) + "let application = Application(workflows: [Refund.self])")
