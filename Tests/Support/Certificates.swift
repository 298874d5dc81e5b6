package import Foundation

/// Test certificates from the cluster's certificate authority and from an unrelated one. Unless noted, they are valid
/// for 100 years.
package enum Certificates {
    /// Paths of PEM files.
    package struct Files {
        package var certificate: String
        package var key: String
        package var trustRoots: String
    }

    /// Writes the files of a valid cluster node to a folder.
    package static func cluster(in folder: URL) throws -> Files {
        try files(in: folder, name: "node", certificate: nodeCertificate, key: nodeKey, root: clusterRoot)
    }

    /// Writes the files of a node that trusts the cluster's authority but is signed by another one.
    package static func stranger(in folder: URL) throws -> Files {
        try files(in: folder, name: "stranger", certificate: strangerCertificate, key: strangerKey, root: clusterRoot)
    }

    /// Writes the files of a node that is signed by the cluster's authority but trusts only another one.
    package static func distrustful(in folder: URL) throws -> Files {
        try files(in: folder, name: "distrustful", certificate: nodeCertificate, key: nodeKey, root: otherRoot)
    }

    /// Writes a certificate that is valid only for agent nodes and for silos whose node id starts with `a-`.
    package static func narrow(in folder: URL) throws -> Files {
        try files(in: folder, name: "narrow", certificate: narrowCertificate, key: nodeKey, root: clusterRoot)
    }

    /// Writes the files of a cluster node whose certificate was valid only in January 2020.
    package static func expired(in folder: URL) throws -> Files {
        try files(in: folder, name: "expired", certificate: expiredCertificate, key: nodeKey, root: clusterRoot)
    }

    /// Writes the files of a cluster node whose key is encrypted with the passphrase "secret".
    package static func encrypted(in folder: URL) throws -> Files {
        try files(in: folder, name: "encrypted", certificate: nodeCertificate, key: encryptedNodeKey, root: clusterRoot)
    }

    /// Writes a certificate with two keys that do not match it. One key uses the same algorithm, and one uses another.
    package static func mismatched(in folder: URL) throws -> [Files] {
        [
            try files(
                in: folder, name: "mismatched", certificate: nodeCertificate, key: strangerKey, root: clusterRoot),
            try files(
                in: folder, name: "mismatched-ed25519", certificate: nodeCertificate, key: ed25519Key, root: clusterRoot
            ),
        ]
    }

    private static func files(
        in folder: URL, name: String, certificate: String, key: String, root: String
    ) throws -> Files {
        func write(_ text: String, _ kind: String) throws -> String {
            let file = folder.appending(path: "\(name)-\(kind).pem")
            try text.write(to: file, atomically: true, encoding: .utf8)
            return file.path
        }
        return Files(
            certificate: try write(certificate, "certificate"), key: try write(key, "key"),
            trustRoots: try write(root, "root"))
    }

    private static let clusterRoot = """
        -----BEGIN CERTIFICATE-----
        MIIBkTCCATegAwIBAgIUYc1F+USUqlp8sDnShl8fFyXFG0YwCgYIKoZIzj0EAwIw
        FTETMBEGA1UEAwwKY2x1c3Rlci1jYTAgFw0yNjEyMTkxODA0MjFaGA8yMTI2MTEy
        NTE4MDQyMVowFTETMBEGA1UEAwwKY2x1c3Rlci1jYTBZMBMGByqGSM49AgEGCCqG
        SM49AwEHA0IABBIgkdh5Ibsl+a8Y0cXGfTlQ0aoCClCqHIZ1qw3d0hHJcWA7exQm
        5ngA91m5QsnHW41SdEHAi48i4uCwtt/cOrKjYzBhMB0GA1UdDgQWBBTHwanGBh16
        qCyfn5BuYCQdb3BwLjAfBgNVHSMEGDAWgBTHwanGBh16qCyfn5BuYCQdb3BwLjAP
        BgNVHRMBAf8EBTADAQH/MA4GA1UdDwEB/wQEAwICBDAKBggqhkjOPQQDAgNIADBF
        AiEA8esKfsx2P26OtwjzyrTYZO7icPSyFp840hElCAOAl/ICIGYvJ1PCPSSoxmia
        +yebbtkYe+W1IGBkF/OSsQGiDQfD
        -----END CERTIFICATE-----
        """

    private static let nodeCertificate = """
        -----BEGIN CERTIFICATE-----
        MIIB9TCCAZqgAwIBAgIUU+FPTMUv0kuxUkNzCOF3U0YikwwwCgYIKoZIzj0EAwIw
        FTETMBEGA1UEAwwKY2x1c3Rlci1jYTAgFw0yNjEyMTkxODA0MjFaGA8yMTI2MTEy
        NTE4MDQyMVowDzENMAsGA1UEAwwEbm9kZTBZMBMGByqGSM49AgEGCCqGSM49AwEH
        A0IABONDHVPasHFUsr881+2wrL2cRin2Tq+5Ien9vGDgwPezDaaRZuiNq3ea+61q
        g+5gmaCdyVEEJxRuR6gV1Vga9uWjgcswgcgwCQYDVR0TBAIwADALBgNVHQ8EBAMC
        B4AwHQYDVR0lBBYwFAYIKwYBBQUHAwEGCCsGAQUFBwMCME8GA1UdEQRIMEaCBG5v
        ZGWGEm9yY2hlc3RyYTovL3NpbG8vKoYTb3JjaGVzdHJhOi8vYWdlbnQvKoYVb3Jj
        aGVzdHJhOi8vZ2F0ZXdheS8qMB0GA1UdDgQWBBSBVuX78qg1D4ddjWEq56AzDT7w
        XzAfBgNVHSMEGDAWgBTHwanGBh16qCyfn5BuYCQdb3BwLjAKBggqhkjOPQQDAgNJ
        ADBGAiEA5lp39MqkhsL7Nj5+U2OlbpMARzT1tt685cbvX1bvxTYCIQD+Hu+DG1qX
        B5ctxNAu3wq1nUKhZ8J9swGTTkJPJgbplA==
        -----END CERTIFICATE-----
        """

    private static let narrowCertificate = """
        -----BEGIN CERTIFICATE-----
        MIIB4DCCAYWgAwIBAgIUU+FPTMUv0kuxUkNzCOF3U0Yikw0wCgYIKoZIzj0EAwIw
        FTETMBEGA1UEAwwKY2x1c3Rlci1jYTAgFw0yNjEyMTkxODA0MjFaGA8yMTI2MTEy
        NTE4MDQyMVowDzENMAsGA1UEAwwEbm9kZTBZMBMGByqGSM49AgEGCCqGSM49AwEH
        A0IABONDHVPasHFUsr881+2wrL2cRin2Tq+5Ien9vGDgwPezDaaRZuiNq3ea+61q
        g+5gmaCdyVEEJxRuR6gV1Vga9uWjgbYwgbMwCQYDVR0TBAIwADALBgNVHQ8EBAMC
        B4AwHQYDVR0lBBYwFAYIKwYBBQUHAwEGCCsGAQUFBwMCMDoGA1UdEQQzMDGCBG5v
        ZGWGFG9yY2hlc3RyYTovL3NpbG8vYS0qhhNvcmNoZXN0cmE6Ly9hZ2VudC8qMB0G
        A1UdDgQWBBSBVuX78qg1D4ddjWEq56AzDT7wXzAfBgNVHSMEGDAWgBTHwanGBh16
        qCyfn5BuYCQdb3BwLjAKBggqhkjOPQQDAgNJADBGAiEA5o/qnOstAVMF6ExbsKUe
        ZuZVKBbm1q7JB3Bise0JL9gCIQDljuTRB3VutNP27BauEJQ+716ieGM8W1Jz5KyG
        ZUt4HA==
        -----END CERTIFICATE-----
        """

    private static let expiredCertificate = """
        -----BEGIN CERTIFICATE-----
        MIIB4DCCAYWgAwIBAgIBATAKBggqhkjOPQQDAjAVMRMwEQYDVQQDDApjbHVzdGVy
        LWNhMB4XDTIwMDEwMTAwMDAwMFoXDTIwMDIwMTAwMDAwMFowDzENMAsGA1UEAwwE
        bm9kZTBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABONDHVPasHFUsr881+2wrL2c
        Rin2Tq+5Ien9vGDgwPezDaaRZuiNq3ea+61qg+5gmaCdyVEEJxRuR6gV1Vga9uWj
        gcswgcgwCQYDVR0TBAIwADALBgNVHQ8EBAMCB4AwHQYDVR0lBBYwFAYIKwYBBQUH
        AwEGCCsGAQUFBwMCME8GA1UdEQRIMEaCBG5vZGWGEm9yY2hlc3RyYTovL3NpbG8v
        KoYTb3JjaGVzdHJhOi8vYWdlbnQvKoYVb3JjaGVzdHJhOi8vZ2F0ZXdheS8qMB0G
        A1UdDgQWBBSBVuX78qg1D4ddjWEq56AzDT7wXzAfBgNVHSMEGDAWgBTHwanGBh16
        qCyfn5BuYCQdb3BwLjAKBggqhkjOPQQDAgNJADBGAiEAxlDjdVkZlcQ8GQnGrB3V
        4Zf5vVeoJ2EOkRt7d+2QlcUCIQD+zTafX2h+P8z1BhSYJemSdWCKA2SiaAqQGysV
        Kt5v9w==
        -----END CERTIFICATE-----
        """

    private static let nodeKey = """
        -----BEGIN PRIVATE KEY-----
        MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgjURFdwi0CTnigr1u
        YbCNczCSHsYPKWm63Lk/uos51VmhRANCAATjQx1T2rBxVLK/PNftsKy9nEYp9k6v
        uSHp/bxg4MD3sw2mkWbojat3mvutaoPuYJmgnclRBCcUbkeoFdVYGvbl
        -----END PRIVATE KEY-----
        """

    private static let otherRoot = """
        -----BEGIN CERTIFICATE-----
        MIIBjTCCATOgAwIBAgIUblcvS6texX8d43larJaK4SRMuXUwCgYIKoZIzj0EAwIw
        EzERMA8GA1UEAwwIb3RoZXItY2EwIBcNMjYxMTIyMTUxMDI2WhgPMjEyNjEwMjkx
        NTEwMjZaMBMxETAPBgNVBAMMCG90aGVyLWNhMFkwEwYHKoZIzj0CAQYIKoZIzj0D
        AQcDQgAE7uTSAo4cIpTZ//77FUK/C3peFtBuGhyT13mqncc3xan8atC/XT1pBgcb
        77BgPGI3OA9rNFxoAgsCjGWUotYSEqNjMGEwHQYDVR0OBBYEFLbbab6pqWsf09F3
        tyzOiLAIVmqCMB8GA1UdIwQYMBaAFLbbab6pqWsf09F3tyzOiLAIVmqCMA8GA1Ud
        EwEB/wQFMAMBAf8wDgYDVR0PAQH/BAQDAgIEMAoGCCqGSM49BAMCA0gAMEUCIQCV
        ZNoKtjq7Y/Fkr7dBlMRwOAJ+n27wBpXkhhNTC4SR3gIgcvyhV+IysB5o5rNLvs8/
        El+8EQra84/iXVJ+ygRlybc=
        -----END CERTIFICATE-----
        """

    private static let strangerCertificate = """
        -----BEGIN CERTIFICATE-----
        MIIBuTCCAWCgAwIBAgIUK+q1Y6Q66VF2GvfIsIFbQZRPmBUwCgYIKoZIzj0EAwIw
        EzERMA8GA1UEAwwIb3RoZXItY2EwIBcNMjYxMTIyMTUxMDI3WhgPMjEyNjEwMjkx
        NTEwMjdaMBMxETAPBgNVBAMMCHN0cmFuZ2VyMFkwEwYHKoZIzj0CAQYIKoZIzj0D
        AQcDQgAEt2jf5rjf7otA0xCAw3LVCrCs92q50Wz8b87qG5816JBfxjbdMz3qHFqP
        ImG/BFBAWR0jXbsOLijTS8NWl0DYeqOBjzCBjDAJBgNVHRMEAjAAMAsGA1UdDwQE
        AwIHgDAdBgNVHSUEFjAUBggrBgEFBQcDAQYIKwYBBQUHAwIwEwYDVR0RBAwwCoII
        c3RyYW5nZXIwHQYDVR0OBBYEFPcoVOKaoiezI5/p6UhxHuzFL3+nMB8GA1UdIwQY
        MBaAFLbbab6pqWsf09F3tyzOiLAIVmqCMAoGCCqGSM49BAMCA0cAMEQCICUgbjdO
        kP1b5z1L+PoMG8CrKaa63JwbuTa9wMjYULczAiBDDc/bzX1mpeHUL2kvYgnAoMv/
        tvSuZm8KGVdfgmSPTA==
        -----END CERTIFICATE-----
        """

    private static let strangerKey = """
        -----BEGIN PRIVATE KEY-----
        MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgwmp78P4P84uhMMk7
        R0+Jb07tF0dACmmJnbG8UZNFaCihRANCAAS3aN/muN/ui0DTEIDDctUKsKz3arnR
        bPxvzuobnzXokF/GNt0zPeocWo8iYb8EUEBZHSNduw4uKNNLw1aXQNh6
        -----END PRIVATE KEY-----
        """

    private static let encryptedNodeKey = """
        -----BEGIN ENCRYPTED PRIVATE KEY-----
        MIHsMFcGCSqGSIb3DQEFDTBKMCkGCSqGSIb3DQEFDDAcBAhXlaBp+2fwUAICCAAw
        DAYIKoZIhvcNAgkFADAdBglghkgBZQMEASoEEA7q98/t3MpvdRKRrF34pBwEgZBW
        xE9J78XoYl1/4DlrV36tkrzuqjfd+BdPS7FAU9wSWT1fhuFD9IFi3ZUV8KqLtHGf
        2/xnetyL86NY8L/o5dBrK4IfdeYjGbLrreJ3tyO4ttxja20ZsiMG8KVgTl2K8xOa
        mG8SO7/BA5tAeZlxuYDlQJDOnNWr0jQ1f3vYwgzQMd769jjfW/FxSDFjIuTfiow=
        -----END ENCRYPTED PRIVATE KEY-----
        """

    private static let ed25519Key = """
        -----BEGIN PRIVATE KEY-----
        MC4CAQAwBQYDK2VwBCIEIKOefYXNT13VFgek/xLnTgkiukM1lpc8o/Dhtkp2Lfr5
        -----END PRIVATE KEY-----
        """
}
