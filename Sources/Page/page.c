#include "page.h"

// Clang supports #embed in every C standard. Compiling the files as Swift literals takes ten times as long.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char index_html[] = {
#embed "www/index.html"
};
static const unsigned char style_css[] = {
#embed "www/style.css"
};
static const unsigned char app_js[] = {
#embed "www/app.js"
};
static const unsigned char base_js[] = {
#embed "www/base.js"
};
static const unsigned char cluster_js[] = {
#embed "www/cluster.js"
};
static const unsigned char workflows_js[] = {
#embed "www/workflows.js"
};
static const unsigned char work_js[] = {
#embed "www/work.js"
};
static const unsigned char chat_js[] = {
#embed "www/chat.js"
};
static const unsigned char socket_js[] = {
#embed "www/socket.js"
};
static const unsigned char session_js[] = {
#embed "www/session.js"
};

#define SCRIPT "text/javascript; charset=utf-8"

static const struct orchestra_page_file files[] = {
    {"/", "text/html; charset=utf-8", index_html, sizeof index_html},
    {"/page/style.css", "text/css; charset=utf-8", style_css, sizeof style_css},
    {"/page/app.js", SCRIPT, app_js, sizeof app_js},
    {"/page/base.js", SCRIPT, base_js, sizeof base_js},
    {"/page/cluster.js", SCRIPT, cluster_js, sizeof cluster_js},
    {"/page/workflows.js", SCRIPT, workflows_js, sizeof workflows_js},
    {"/page/work.js", SCRIPT, work_js, sizeof work_js},
    {"/page/chat.js", SCRIPT, chat_js, sizeof chat_js},
    {"/page/socket.js", SCRIPT, socket_js, sizeof socket_js},
    {"/page/session.js", SCRIPT, session_js, sizeof session_js},
    {NULL, NULL, NULL, 0},
};

const struct orchestra_page_file *orchestra_page_files(void) { return files; }
