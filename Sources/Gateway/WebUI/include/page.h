#pragma once
#include <stddef.h>

/// A file of the web UI, embedded unchanged from `www`.
struct orchestra_page_file {
    /// The URL path, or NULL in the entry that terminates the array.
    const char *path;
    const char *content_type;
    const unsigned char *bytes;
    size_t length;
};

/// Returns the array of files. An entry with a NULL path terminates it.
const struct orchestra_page_file *orchestra_page_files(void);
