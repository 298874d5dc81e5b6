public import OrchestraCore

/// Reveals the types with which a ``Tool`` declares names that look like settings. See `_Undeclared`.
@_documentation(visibility: internal)
public protocol _ToolDeclarations {
    associatedtype _StaticApproval = _Undeclared
    associatedtype _InstanceApproval = _Undeclared
    associatedtype _StaticParameters = [ToolParameter]
    associatedtype _InstanceParameters = _Undeclared

    static var approval: _StaticApproval { get }
    var approval: _InstanceApproval { get }
    static var parameters: _StaticParameters { get }
    var parameters: _InstanceParameters { get }
}

@_documentation(visibility: internal)
extension _ToolDeclarations {
    public static var approval: _Undeclared { _Undeclared() }
    public var approval: _Undeclared { _Undeclared() }
    public var parameters: _Undeclared { _Undeclared() }
}

extension Tool {
    /// Checks that the tool declares no setting in a form that would be ignored.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration`.
    static func checkSettings() throws(OrchestraError) {
        if _StaticApproval.self != _Undeclared.self || _InstanceApproval.self != _Undeclared.self {
            throw .ignoredSetting(
                "approval", of: self, remedy: "Call requiringApproval(from:timeout:) in the tool's policy() method.")
        }
        // An instance property that can be decoded is an argument of the tool.
        let isArgumentOrAbsent =
            _InstanceParameters.self == _Undeclared.self || _InstanceParameters.self is any Decodable.Type
        if _StaticParameters.self != [ToolParameter].self || !isArgumentOrAbsent {
            throw .ignoredSetting(
                "parameters", of: self, remedy: "Declare it as `static let parameters: [ToolParameter]`.")
        }
    }
}
