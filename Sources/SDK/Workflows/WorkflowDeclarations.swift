public import OrchestraCore

/// Reveals the types with which a ``Workflow`` declares the names of its settings. See `_Undeclared`.
@_documentation(visibility: internal)
public protocol _WorkflowDeclarations {
    associatedtype _StaticIsPublic = Bool
    associatedtype _InstanceIsPublic = _Undeclared
    associatedtype _StaticRetention = Duration?
    associatedtype _InstanceRetention = _Undeclared
    associatedtype _StaticScheduling = _Undeclared
    associatedtype _InstanceScheduling = Scheduling

    static var isPublic: _StaticIsPublic { get }
    var isPublic: _InstanceIsPublic { get }
    static var retention: _StaticRetention { get }
    var retention: _InstanceRetention { get }
    static var scheduling: _StaticScheduling { get }
    var scheduling: _InstanceScheduling { get }
}

@_documentation(visibility: internal)
extension _WorkflowDeclarations {
    public var isPublic: _Undeclared { _Undeclared() }
    public var retention: _Undeclared { _Undeclared() }
    public static var scheduling: _Undeclared { _Undeclared() }
}

extension Workflow {
    /// Checks that the workflow declares no setting in a form that would be ignored.
    ///
    /// - Throws: ``OrchestraError`` with `badConfiguration`.
    package static func checkSettings() throws(OrchestraError) {
        if _StaticIsPublic.self != Bool.self || _InstanceIsPublic.self != _Undeclared.self {
            throw .ignoredSetting("isPublic", of: self, remedy: "Declare it as `static let isPublic: Bool`.")
        }
        if _StaticRetention.self != Duration?.self || _InstanceRetention.self != _Undeclared.self {
            throw .ignoredSetting("retention", of: self, remedy: "Declare it as `static let retention: Duration?`.")
        }
        if _InstanceScheduling.self != Scheduling.self || _StaticScheduling.self != _Undeclared.self {
            throw .ignoredSetting("scheduling", of: self, remedy: "Declare it as `var scheduling: Scheduling { … }`.")
        }
    }
}
