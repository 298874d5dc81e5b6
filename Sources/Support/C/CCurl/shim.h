#pragma once
#include <curl/curl.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdbool.h>

// libcurl's option setters and getters are variadic. Swift cannot call them, so these functions wrap them.

static inline CURLcode ccurl_set_long(CURL *handle, CURLoption option, long value) {
    return (curl_easy_setopt)(handle, option, value);
}
static inline CURLcode ccurl_set_size(CURL *handle, CURLoption option, curl_off_t value) {
    return (curl_easy_setopt)(handle, option, value);
}
static inline CURLcode ccurl_set_string(CURL *handle, CURLoption option, const char *value) {
    return (curl_easy_setopt)(handle, option, value);
}
static inline CURLcode ccurl_set_pointer(CURL *handle, CURLoption option, const void *value) {
    return (curl_easy_setopt)(handle, option, value);
}
static inline CURLcode ccurl_set_list(CURL *handle, CURLoption option, struct curl_slist *value) {
    return (curl_easy_setopt)(handle, option, value);
}
static inline CURLcode ccurl_set_callback(CURL *handle, CURLoption option, curl_write_callback value) {
    return (curl_easy_setopt)(handle, option, value);
}
static inline CURLcode ccurl_set_before_request(CURL *handle, curl_prereq_callback value) {
    return (curl_easy_setopt)(handle, CURLOPT_PREREQFUNCTION, value);
}
static inline CURLcode ccurl_set_open_socket(CURL *handle, curl_opensocket_callback value) {
    return (curl_easy_setopt)(handle, CURLOPT_OPENSOCKETFUNCTION, value);
}
static inline CURLcode ccurl_set_close_socket(CURL *handle, curl_closesocket_callback value) {
    return (curl_easy_setopt)(handle, CURLOPT_CLOSESOCKETFUNCTION, value);
}
/// Returns whether libcurl was built with the path of a file that has the system's trusted roots.
static inline bool ccurl_has_default_roots_file(CURL *handle) {
    char *path = NULL;
    return (curl_easy_getinfo)(handle, CURLINFO_CAINFO, &path) == CURLE_OK && path != NULL;
}
/// Opens a socket as libcurl would. `address` is the argument of its callback.
static inline curl_socket_t ccurl_open_socket(struct curl_sockaddr *address) {
    curl_socket_t result = socket(address->family, address->socktype, address->protocol);
    if (result != CURL_SOCKET_BAD) fcntl(result, F_SETFD, FD_CLOEXEC);
    return result;
}
/// Writes the IP address of `address` as text, and returns whether it succeeded.
static inline int ccurl_address_text(struct curl_sockaddr *address, char *text, int capacity) {
    return getnameinfo(&address->addr, address->addrlen, text, capacity, NULL, 0, NI_NUMERICHOST) == 0;
}
static inline CURLcode ccurl_get_long(CURL *handle, CURLINFO info, long *value) {
    return (curl_easy_getinfo)(handle, info, value);
}
static inline CURLcode ccurl_get_size(CURL *handle, CURLINFO info, curl_off_t *value) {
    return (curl_easy_getinfo)(handle, info, value);
}
static inline CURLMcode ccurl_multi_set_long(CURLM *multi, CURLMoption option, long value) {
    return (curl_multi_setopt)(multi, option, value);
}
