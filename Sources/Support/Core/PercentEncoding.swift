extension String {
    /// Returns the string percent-encoded for use as one segment of a URL path.
    ///
    /// - Parameter others: Characters to leave unencoded in addition to letters, digits and `-._~`. The default is
    ///   none.
    package func percentEncoded(keeping others: String = "") -> String {
        var encoded: [UInt8] = []
        encoded.reserveCapacity(utf8.count)
        for byte in utf8 {
            switch Unicode.Scalar(byte) {
            case "a"..."z", "A"..."Z", "0"..."9", "-", ".", "_", "~": encoded.append(byte)
            case _ where others.utf8.contains(byte): encoded.append(byte)
            default: encoded += ((byte < 16 ? "%0" : "%") + String(byte, radix: 16, uppercase: true)).utf8
            }
        }
        return String(decoding: encoded, as: UTF8.self)
    }
}
