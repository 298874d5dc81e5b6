/// The type of a property that a conforming type does not declare.
///
/// If a type declares an optional protocol requirement with the wrong type, or as an instance property instead of a
/// static one, Swift silently uses the requirement's default. That is dangerous for a setting that restricts something.
/// Protocols with such settings therefore inherit requirements that accept a property of any type, so that Orchestra
/// can see the mistake and refuse to start. Applications do not use this type.
@_documentation(visibility: internal)
public struct _Undeclared: Sendable {
    package init() {}
}

extension OrchestraError {
    /// Returns the error for a property that looks like a setting, but would be ignored.
    ///
    /// - Parameters:
    ///   - property: The property's name.
    ///   - owner: The type that declares the property.
    ///   - remedy: A sentence that says how to declare the setting.
    package static func ignoredSetting(_ property: String, of owner: Any.Type, remedy: String) -> OrchestraError {
        OrchestraError(
            .badConfiguration,
            "The property \"\(property)\" of \(owner) looks like a setting, but it would be ignored.",
            nextStep: "\(remedy) If the property has another purpose, rename it.")
    }
}
