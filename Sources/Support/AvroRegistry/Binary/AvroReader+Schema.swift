import OrchestraAvro

/// A limit on the number of values that one generic decode may create. See ``AvroReader/check(_:definitions:budget:)``.
struct DecodingBudget {
    /// The number of values that the decoder may still create.
    ///
    /// A malicious schema can expand one byte into many values, for example with records full of nulls. The limit
    /// therefore depends on the actual size of the data, not on the counts that the data declares. Ordinary data has up
    /// to three values per byte: a null optional field occupies one byte and counts as two values, and the enclosing
    /// record adds another.
    var values: Int

    init(byteCount: Int) { values = 1_000_000 + 4 * byteCount }
}

extension AvroReader {
    /// Reads past one value and validates it against the schema.
    ///
    /// Numbers must be in range, enum symbols and union branches must exist, lengths must fit within the data, and
    /// strings must be valid UTF-8. The nesting depth and the number of values are limited. avro-c performs few of
    /// these checks, so it only receives data that has passed this validation.
    mutating func check(
        _ type: AvroType, definitions: [AvroDefinition], budget: inout DecodingBudget
    ) throws(AvroError) {
        budget.values -= 1
        guard budget.values >= 0 else {
            throw AvroError(.limitExceeded, "The data expands to too many values at byte \(position).")
        }
        switch type {
        case .primitive(let primitive, _): try check(primitive)
        case .union(let branches):
            let branch = try readBranch(count: branches.count)
            try check(branches[branch], definitions: definitions, budget: &budget)
        case .array(let element):
            var remainingBudget = budget
            try readBlocks { (reader: inout AvroReader) throws(AvroError) in
                try reader.check(element, definitions: definitions, budget: &remainingBudget)
            }
            budget = remainingBudget
        case .map(let element):
            var remainingBudget = budget
            var keys: Set<String> = []
            try readBlocks { (reader: inout AvroReader) throws(AvroError) in
                let key = try reader.readMapKey()
                guard keys.insert(key).inserted else { throw reader.duplicateKeyError(key) }
                try reader.check(element, definitions: definitions, budget: &remainingBudget)
            }
            budget = remainingBudget
        case .named(let index): try check(definitions[index], definitions: definitions, budget: &budget)
        }
    }

    private mutating func check(_ primitive: AvroPrimitive) throws(AvroError) {
        switch primitive {
        case .null: break
        case .boolean: _ = try readBoolean()
        case .int: _ = try readInt()
        case .long: _ = try readLong()
        case .float: _ = try readFloat()
        case .double: _ = try readDouble()
        case .bytes: _ = try readBytes()
        case .string: _ = try readString()
        }
    }

    private mutating func check(
        _ definition: AvroDefinition, definitions: [AvroDefinition], budget: inout DecodingBudget
    ) throws(AvroError) {
        switch definition.shape {
        case .enumeration(let symbols, _): _ = try readEnumeration(count: symbols.count)
        case .fixed(let size, _): _ = try readFixed(size: size)
        case .record(let fields):
            var remainingBudget = budget
            try nested { (reader: inout AvroReader) throws(AvroError) in
                for field in fields {
                    do throws(AvroError) {
                        try reader.check(field.type, definitions: definitions, budget: &remainingBudget)
                    } catch {
                        throw error.at("field \"\(field.name)\"")
                    }
                }
            }
            budget = remainingBudget
        }
    }

    /// Reads a map key and rejects it if it contains a NUL character.
    ///
    /// avro-c stores keys as C strings and would truncate such a key. The caller also rejects duplicate keys, partly
    /// because avro-c would concatenate two arrays that have the same key.
    private mutating func readMapKey() throws(AvroError) -> String {
        let start = position
        let key = try readString()
        guard !key.utf8.contains(0) else {
            throw AvroError(.malformed, "The map key at byte \(start) contains a NUL character.")
        }
        return key
    }
}
