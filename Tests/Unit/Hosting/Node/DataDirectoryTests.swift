import Foundation
import Orchestra
import OrchestraCore
import OrchestraTestSupport
import OrchestraTransport
import Testing

@testable import OrchestraCLI
@testable import OrchestraNode

/// Tests the data directory's lock, cluster state, generations and logs, as well as port reservations.
@Suite struct DataDirectoryTests {
    private let folder: TemporaryDirectory
    private let directory: DataDirectory

    init() throws {
        folder = try TemporaryDirectory()
        directory = DataDirectory(path: folder.path)
    }

    private var state: ClusterState {
        ClusterState(
            ready: true, kafka: "127.0.0.1:1", registry: "http://127.0.0.1:2", gateways: ["http://127.0.0.1:3"],
            silos: ["127.0.0.1:4"], admin: ["silo-1": "http://127.0.0.1:7"], pids: ["broker": 5], pid: 6,
            dataDirectory: ".orchestra")
    }

    // MARK: Lock and state

    @Test func rejectsSecondClusterUntilLockIsReleased() throws {
        var lock: DataDirectoryLock? = try directory.lock()
        try state.write(to: directory)
        let error = #expect(throws: OrchestraError.self) { try directory.lock() }
        #expect(error?.code == .conflict)
        #expect(error?.message.contains("(process 6)") == true)
        #expect(directory.isLocked)
        lock = nil
        #expect(lock == nil && !directory.isLocked)
        _ = try directory.lock()
    }

    @Test func ignoresStaleClusterState() throws {
        try state.write(to: directory)
        let dead = #expect(throws: OrchestraError.self) { try ClusterState.running(on: directory) }
        #expect(dead?.code == .unavailable)
        #expect(dead?.nextStep?.contains("`\(programName) up`") == true, "The hint must use this program's name.")
        let lock = try directory.lock()
        #expect(try ClusterState.running(on: directory) == state)
        withExtendedLifetime(lock) {}
    }

    @Test func encodesStateAsOneLineOfJSON() throws {
        let text = String(decoding: try state.json(), as: UTF8.self)
        #expect(
            text
                == #"{"admin":{"silo-1":"http://127.0.0.1:7"},"dataDirectory":".orchestra","gateways":["http://127.0.0.1:3"],"kafka":"127.0.0.1:1","#
                + #""pid":6,"pids":{"broker":5},"ready":true,"registry":"http://127.0.0.1:2","silos":["127.0.0.1:4"]}"#)
    }

    @Test func directoryCreationFailureIsConfigurationError() {
        let error = #expect(throws: OrchestraError.self) { try DataDirectory(path: "/dev/null/x").make() }
        #expect(error?.code == .badConfiguration)
        #expect(error?.nextStep?.contains("--data-dir") == true)
    }

    // MARK: Generations

    @Test func siloLockReportsOnlyExitedGenerations() throws {
        try directory.make(directory.nodeDirectory)
        do {
            let first = try #require(directory.lock(silo: "silo-1", generation: 1))
            #expect(first.ended == [])
            #expect(directory.lock(silo: "silo-1", generation: 2) == nil, "Generation 1 still holds the lock.")
            extendLifetime(first)
        }
        #expect(directory.lock(silo: "silo-1", generation: 3)?.ended == [1], "Generation 2 may still be running.")
        #expect(directory.lock(silo: "silo-1", generation: 4)?.ended == [3, 1])
        #expect(directory.lock(silo: "silo-2", generation: 4)?.ended == [])
    }

    @Test func generationsIncreaseWhenClockMovesBackward() throws {
        func next(_ milliseconds: Int64, _ node: String = "silo-1") throws -> Int64 {
            try NodeGeneration.next(of: node, in: directory, now: Timestamp(millisecondsSinceEpoch: milliseconds))
        }
        #expect(try next(1000) == 1000)
        #expect(try next(2000) == 2000)
        #expect(try next(2000) == 2001)
        #expect(try next(500) == 2002)
        #expect(try next(500, "silo-2") == 500)
        #expect(try next(9000) == 9000)
    }

    @Test(arguments: ["", "nonsense", "9223372036854775807"])
    func ignoresCorruptGenerationFile(content: String) throws {
        try directory.make(directory.nodeDirectory)
        try content.write(
            toFile: directory.nodeDirectory + "/silo-1.generation", atomically: true, encoding: .utf8)
        let now = Timestamp(millisecondsSinceEpoch: 77)
        #expect(try NodeGeneration.next(of: "silo-1", in: directory, now: now) == 77)
    }

    // MARK: Logs

    @Test func rotatesLogsBySizeAndDeletesOldest() throws {
        let path = folder.path + "/x.log"
        let log = try ChildLog(path: path, maximumSize: 100, keptFiles: 2)
        for number in 0..<50 { log.append(Array("line number \(number)\n".utf8)) }
        #expect(log.lastLines(2) == ["line number 48", "line number 49"])
        let names = try FileManager.default.contentsOfDirectory(atPath: folder.path).sorted()
        #expect(names == ["x.log", "x.log.1", "x.log.2"])
        for name in names {
            let size = try FileManager.default.attributesOfItem(atPath: "\(folder.path)/\(name)")[.size] as? Int
            #expect((size ?? .max) < 130, "\(name)")
        }
    }

    @Test func truncatesLongLines() throws {
        let log = try ChildLog(path: folder.path + "/x.log")
        log.append([UInt8](repeating: UInt8(ascii: "a"), count: 1 << 20))
        log.finishLine()
        #expect(log.lastLines(1).first?.count == 2000)
    }

    @Test func extractsRelevantLinesFromCrashReport() throws {
        let log = try ChildLog(path: folder.path + "/x.log")
        let crash = """
            *** Signal 4: Backtracing from 0x5647c59c67f4...
            Thread 0 "main":
              0 0x00007f1645881301 main + 65 in counter at /app/Main.swift:3:1
            Thread 1 "worker" crashed:

              0 [inlined] [system] 0x00005647c59c67f4 Swift runtime failure: arithmetic overflow in counter at //<compiler-generated>
              1                    0x00005647c59c67f4 static Counter.add + 148 in counter at /app/Counter.swift:19:27
              2 [ra] [thunk]       0x00005647c6a1501e partial apply in counter at //<compiler-generated>

            Registers:
            Images (27 omitted):
            0x00005647c5240000–0x00005647c7454990 b9eb7b counter /app/counter

            """
        log.append(Array(crash.utf8))
        log.finishLine()
        #expect(
            log.lastLines(10) == [
                "Swift runtime failure: arithmetic overflow in counter at //<compiler-generated>",
                "static Counter.add + 148 in counter at /app/Counter.swift:19:27",
            ])
        log.append(Array("started again\n".utf8))
        #expect(log.lastLines(1) == ["started again"])
    }

    // MARK: Ports

    @Test func reservedPortAcceptsListenerAndIsThenInUse() throws {
        let reservation = try PortReservation.reserveFree(host: "127.0.0.1")
        let other = try PortReservation.reserveFree(host: "127.0.0.1")
        #expect(reservation.address != other.address)
        // Bind with SO_REUSEADDR, as Orchestra's servers do.
        let server = makeTCPSocket()
        defer { close(server) }
        var yes: Int32 = 1
        setsockopt(server, SOL_SOCKET, SO_REUSEADDR, &yes, socklen_t(MemoryLayout<Int32>.size))
        #expect(bindAndListen(server, port: reservation.address.port) == 0)
        // The port now has a listener, so it cannot be reserved.
        #expect(try PortReservation.reserve(reservation.address) == nil)
        withExtendedLifetime([reservation, other]) {}
    }

    @Test func nonLocalAddressIsConfigurationError() {
        let error = #expect(throws: OrchestraError.self) {
            try PortReservation.reserve(HostAndPort(host: "192.0.2.1", port: 9))
        }
        #expect(error?.code == .badConfiguration)
    }

    private func bindAndListen(_ file: Int32, port: Int) -> Int32 {
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(port).bigEndian
        address.sin_addr.s_addr = inet_addr("127.0.0.1")
        let bound = withUnsafePointer(to: &address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                bind(file, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        return bound == 0 ? listen(file, 1) : -1
    }
}
