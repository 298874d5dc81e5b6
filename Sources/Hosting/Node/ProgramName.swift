import Foundation

/// The path with which the user invoked the program, for commands that the user can copy and paste.
package var programName: String { CommandLine.arguments.first ?? "orchestra" }

/// The program's file name for help texts: `orchestra`, or the name of an application's executable.
package var commandName: String { (programName as NSString).lastPathComponent }
