import OrchestraPlacement
import Testing

/// Checks partition movement, load balance and standby accuracy as silos join and leave.
///
/// The bounds are slightly looser than the results of `placement-sim` in docs/internals/placement.md.
@Suite struct MovementTests {
    @Test(arguments: Weights.allCases)
    func balancesThousandPartitionsOnTenSilos(weights: Weights) {
        var sum = Churn()
        for seed: UInt64 in 1...5 { sum.measure(View(partitionCount: 1024, siloCount: 10, weights, seed: seed)) }
        #expect(sum.worstLoad < 1.30, "largest load ÷ fair share")
        #expect((0.85...1.15).contains(sum.join), "moved on join ÷ optimum")
        #expect(sum.needlessOnLeave < 0.03, "moved needlessly on leave ÷ mean load")
        #expect(sum.standbyHits > 0.98)
        #expect(sum.worstStandbyLoad < 1.35)
    }

    @Test(arguments: Weights.allCases)
    func balancesFourThousandPartitionsOnHundredSilos(weights: Weights) {
        var sum = Churn()
        for seed: UInt64 in 1...2 {
            sum.measure(View(partitionCount: 4096, siloCount: 100, weights, seed: seed), leavers: 3)
        }
        #expect(sum.worstLoad < 1.40, "largest load ÷ fair share")
        #expect((0.8...1.3).contains(sum.join), "moved on join ÷ optimum")
        #expect(sum.needlessOnLeave < 0.2, "moved needlessly on leave ÷ mean load")
        #expect(sum.standbyHits > 0.95)
        #expect(sum.worstStandbyLoad < 1.45)
    }

    /// Uses the size of the default cluster that `orchestra up` starts.
    @Test func balancesSixteenPartitionsOnThreeSilos() {
        var sum = Churn()
        for seed: UInt64 in 1...50 { sum.measure(View(partitionCount: 16, siloCount: 3, .equal, seed: seed)) }
        #expect(sum.worstLoad <= 7 / (16.0 / 3) + 1e-9, "caps are 6 or 7")
        #expect(sum.join < 1.3)
        #expect(sum.standbyHits > 0.85)
    }

    /// With a uniform cap of ⌈(1 + slack) · P/N⌉, all caps change together and a join can move 21 times the optimum.
    ///
    /// Beyond 40 silos, this test checks only the cluster sizes at which that happens. `placement-sim joins` checks all
    /// sizes. Leaves need no separate check, because placement depends only on the view, so a leave exactly reverses
    /// the join.
    @Test(arguments: Weights.allCases)
    func movementOnJoinAndLeaveIsBounded(weights: Weights) {
        let all = View(partitionCount: 1024, siloCount: 301, weights, seed: 9)
        for count in Array(3...40) + [128, 142, 160, 182, 213, 255] {
            var before = all
            before.silos = Array(all.silos.prefix(count))
            var after = all
            after.silos = Array(all.silos.prefix(count + 1))
            // The bound allows for the random variation in the new silo's load, which is the square root of its share.
            let bound = 4 * after.share(of: all.silos[count]) + 8
            #expect(Double(after.placement.moved(from: before.placement)) <= bound, "\(count) silos, \(weights)")
        }
    }

    /// Partitions move between existing silos only when caps displace them, so without caps they move only to the new
    /// silo.
    @Test func uncappedJoinMovesPartitionsOnlyToNewSilo() {
        let view = View(partitionCount: 1024, siloCount: 5, .equal, seed: 4)
        var joined = view
        joined.silos.append(PlacementCandidate(id: "newcomer"))
        for (before, after) in zip(view.placement.assignment, joined.placement.assignment) where before != after {
            #expect(after == "newcomer", "shares above 100 have no caps")
        }
    }

    @Test func rejoiningSiloRegainsItsPartitions() {
        let view = View(partitionCount: 512, siloCount: 12, .unequal, seed: 8)
        var without = view
        let removed = without.silos.remove(at: 5)
        var returned = without
        returned.silos.append(removed)
        #expect(without.placement != view.placement)
        #expect(returned.placement == view.placement)
    }
}

/// Movement and load statistics, accumulated over several views.
private struct Churn {
    private(set) var worstLoad = 0.0
    private(set) var worstStandbyLoad = 0.0
    private var moved = 0.0
    private var optimum = 0.0
    private var needless = 0.0
    private var meanLoads = 0.0
    private var orphans = 0.0
    private var hits = 0.0

    var join: Double { moved / optimum }
    var needlessOnLeave: Double { needless / meanLoads }
    var standbyHits: Double { hits / orphans }

    mutating func measure(_ view: View, leavers: Int = .max) {
        let placement = view.placement
        load(view, placement)
        var joined = view
        let newcomer = PlacementCandidate(id: "newcomer-\(view.seed)")
        joined.silos.append(newcomer)
        moved += Double(joined.placement.moved(from: placement))
        optimum += joined.share(of: newcomer)
        for index in view.silos.indices.prefix(leavers) { leave(view: view, placement: placement, index: index) }
    }

    private mutating func load(_ view: View, _ placement: Placement) {
        let loads = placement.loads
        let standbys = placement.firstStandbys.compactMap { $0 }.reduce(into: [:]) { $0[$1, default: 0] += 1 }
        let odds = view.silos.map { Double($0.weight) / (view.totalWeight - Double($0.weight)) }
        let sum = odds.reduce(0, +)
        for (silo, odd) in zip(view.silos, odds) {
            let share = view.share(of: silo)
            worstLoad = max(worstLoad, Double(loads[silo.id, default: 0]) / share)
            worstStandbyLoad = max(worstStandbyLoad, Double(standbys[silo.id, default: 0]) / (share * (sum - odd)))
        }
    }

    private mutating func leave(view: View, placement: Placement, index: Int) {
        var rest = view
        let leaver = rest.silos.remove(at: index)
        let after = rest.placement
        let orphaned = placement.partitions(ownedBy: leaver.id)
        needless += Double(after.moved(from: placement) - orphaned.count)
        meanLoads += Double(view.partitionCount) / Double(view.silos.count)
        orphans += Double(orphaned.count)
        hits += Double(orphaned.count { placement.standbys(of: $0, count: 1).first == after.owner(of: $0) })
    }
}
