#pragma once
#include <openssl/bio.h>
#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/opensslv.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509_vfy.h>
#include <openssl/x509v3.h>
#include <string.h>

#if OPENSSL_VERSION_NUMBER < 0x30000000L
#error "Orchestra requires OpenSSL 3.0 or newer. On Debian 12, run: apt-get install libssl-dev"
#endif

// Disables OpenSSL's cleanup at `exit`, which would free locks that other threads are still using.
// This call is effective only if it is the first use of OpenSSL in the process.
static inline void copenssl_keep_at_exit(void) { OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL); }

// Wrappers for function-like macros, which Swift cannot import.

static inline int copenssl_require_tls13(SSL_CTX *context) {
    return SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION);
}
static inline int copenssl_require_tls12(SSL_CTX *context) {
    return SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
}
static inline int copenssl_set_groups(SSL_CTX *context, const char *groups) {
    return (int)SSL_CTX_set1_groups_list(context, groups);
}
// Sets the host name for Server Name Indication (SNI).
static inline int copenssl_set_server_name(SSL *connection, const char *name) {
    return (int)SSL_set_tlsext_host_name(connection, name);
}
// Makes idle connections free their read and write buffers.
static inline void copenssl_release_buffers(SSL_CTX *context) { SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS); }
static inline void copenssl_cache_no_sessions(SSL_CTX *context) {
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
}

// Copies the subject alternative name at `index` of the peer's certificate into `buffer`, if it is a URI.
// Returns its length, 0 if the name is not a URI or does not fit, or -1 if there is no name at `index`.
static inline int copenssl_peer_uri(SSL *connection, int index, char *buffer, int capacity) {
    X509 *certificate = SSL_get1_peer_certificate(connection);
    if (!certificate) return -1;
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    X509_free(certificate);
    if (!names) return -1;
    int length = -1;
    if (index < sk_GENERAL_NAME_num(names)) {
        GENERAL_NAME *name = sk_GENERAL_NAME_value(names, index);
        length = 0;
        if (name->type == GEN_URI && ASN1_STRING_length(name->d.uniformResourceIdentifier) <= capacity) {
            length = ASN1_STRING_length(name->d.uniformResourceIdentifier);
            memcpy(buffer, ASN1_STRING_get0_data(name->d.uniformResourceIdentifier), length);
        }
    }
    GENERAL_NAMES_free(names);
    return length;
}
