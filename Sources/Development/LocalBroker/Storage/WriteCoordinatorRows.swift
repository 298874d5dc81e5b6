import Foundation
import GRDB
import OrchestraCore
import OrchestraSQLite

// Translates the directives of the transaction and group coordinators into SQL statements.

extension WriteOperation {
    static func apply(_ directive: TransactionDirective, _ database: Database) throws {
        switch directive {
        case .persist(let row):
            try database.run(
                """
                INSERT OR REPLACE INTO transaction_state (transactional_id, producer_id, epoch, state, details)
                VALUES (CAST(? AS TEXT), ?, ?, ?, ?)
                """,
                [
                    row.transactionalID.sqlText, row.producerID, row.epoch, row.state.rawValue,
                    Data(StoredBlob.encode(StoredTransaction(row))),
                ])
        case .remove(let transactionalID):
            try database.run(
                "DELETE FROM transaction_state WHERE transactional_id = CAST(? AS TEXT)", [transactionalID.sqlText])
        case .saveNextProducerID(let next):
            try database.run("INSERT OR REPLACE INTO setting (name, value) VALUES ('next_producer_id', ?)", [next])
        case .finish:
            // The broker has already converted this directive into markers, ledger changes and offsets.
            break
        }
    }

    static func apply(_ directive: GroupDirective, _ database: Database) throws {
        switch directive {
        case .respondToJoin, .respondToSync:
            break
        case .persistGroup(let row):
            try database.run(
                """
                INSERT OR REPLACE INTO consumer_group (group_id, generation, details)
                VALUES (CAST(? AS TEXT), ?, ?)
                """,
                [row.groupID.sqlText, row.generation, Data(StoredBlob.encode(StoredGroup(row)))])
        case .removeGroup(let groupID):
            try database.run("DELETE FROM consumer_group WHERE group_id = CAST(? AS TEXT)", [groupID.sqlText])
        case .storeOffset(let groupID, let partition, let committed):
            try database.run(
                """
                INSERT OR REPLACE INTO group_offset (group_id, topic, partition, next_offset, leader_epoch, metadata,
                    commit_time) VALUES (CAST(? AS TEXT), CAST(? AS TEXT), ?, ?, ?, CAST(? AS TEXT), ?)
                """,
                [
                    groupID.sqlText, partition.topic.sqlText, partition.partition, committed.offset,
                    committed.leaderEpoch, committed.metadata.sqlText, committed.commitTime.millisecondsSinceEpoch,
                ])
        case .removeOffset(let groupID, let partition):
            try database.run(
                """
                DELETE FROM group_offset
                WHERE group_id = CAST(? AS TEXT) AND topic = CAST(? AS TEXT) AND partition = ?
                """,
                [groupID.sqlText, partition.topic.sqlText, partition.partition])
        case .storePendingOffset(let producerID, let groupID, let partition, let committed):
            try database.run(
                """
                INSERT OR REPLACE INTO pending_offset (producer_id, group_id, topic, partition, next_offset,
                    leader_epoch, metadata, commit_time)
                VALUES (?, CAST(? AS TEXT), CAST(? AS TEXT), ?, ?, ?, CAST(? AS TEXT), ?)
                """,
                [
                    producerID, groupID.sqlText, partition.topic.sqlText, partition.partition, committed.offset,
                    committed.leaderEpoch, committed.metadata.sqlText, committed.commitTime.millisecondsSinceEpoch,
                ])
        case .removePendingOffsets(let producerID, let groupID):
            try database.run(
                "DELETE FROM pending_offset WHERE producer_id = ? AND group_id = CAST(? AS TEXT)",
                [producerID, groupID.sqlText])
        case .removePendingOffset(let groupID, let partition):
            try database.run(
                """
                DELETE FROM pending_offset
                WHERE group_id = CAST(? AS TEXT) AND topic = CAST(? AS TEXT) AND partition = ?
                """,
                [groupID.sqlText, partition.topic.sqlText, partition.partition])
        }
    }
}
