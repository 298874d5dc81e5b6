package import Foundation

/// The folder that contains `Package.swift`.
package let projectRoot: URL = URL(filePath: #filePath)
    .deletingLastPathComponent().deletingLastPathComponent().deletingLastPathComponent()
