import OrchestraSilo

/// The source of the silos' views. It receives the true events, and decides what each process sees and when.
protocol Gossip: AnyObject {
    func started(_ process: SiloProcess)
    /// Reports that a silo accepts no more partitions.
    func leaving(_ process: SiloProcess)
    /// Reports that a silo has shut down gracefully.
    func ended(_ process: SiloProcess)
    func killed(_ process: SiloProcess)
    func paused(_ process: SiloProcess)
    func resumed(_ process: SiloProcess)
    /// Partitions the network so that silos on different sides cannot gossip. An empty dictionary removes the split.
    func split(_ sides: [String: Int])
    /// Hides a healthy silo from exactly the given other silos.
    func lose(_ name: String, for others: [String])
    /// Makes the views change continually and independently for `duration` microseconds.
    func confuse(for duration: Int64)
    func heal()
}
