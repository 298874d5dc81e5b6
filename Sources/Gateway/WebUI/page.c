#include "page.h"

// Clang supports #embed in every C standard. Compiling the files as Swift literals takes ten times as long.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char index_html[] = {
#embed "www/index.html"
};
static const unsigned char style_css[] = {
#embed "www/style.css"
};
static const unsigned char agents_js[] = {
#embed "www/agents.js"
};
static const unsigned char app_js[] = {
#embed "www/app.js"
};
static const unsigned char base_js[] = {
#embed "www/base.js"
};
static const unsigned char chat_js[] = {
#embed "www/chat.js"
};
static const unsigned char cluster_js[] = {
#embed "www/cluster.js"
};
static const unsigned char conversations_js[] = {
#embed "www/conversations.js"
};
static const unsigned char evaluations_js[] = {
#embed "www/evaluations.js"
};
static const unsigned char form_js[] = {
#embed "www/form.js"
};
static const unsigned char inbox_js[] = {
#embed "www/inbox.js"
};
static const unsigned char inspector_js[] = {
#embed "www/inspector.js"
};
static const unsigned char knowledge_js[] = {
#embed "www/knowledge.js"
};
static const unsigned char markdown_js[] = {
#embed "www/markdown.js"
};
static const unsigned char memory_js[] = {
#embed "www/memory.js"
};
static const unsigned char messages_js[] = {
#embed "www/messages.js"
};
static const unsigned char overview_js[] = {
#embed "www/overview.js"
};
static const unsigned char sample_js[] = {
#embed "www/sample.js"
};
static const unsigned char schedules_js[] = {
#embed "www/schedules.js"
};
static const unsigned char session_js[] = {
#embed "www/session.js"
};
static const unsigned char socket_js[] = {
#embed "www/socket.js"
};
static const unsigned char timeline_js[] = {
#embed "www/timeline.js"
};
static const unsigned char workflows_js[] = {
#embed "www/workflows.js"
};

#define SCRIPT "text/javascript; charset=utf-8"

static const struct orchestra_page_file files[] = {
    {"/", "text/html; charset=utf-8", index_html, sizeof index_html},
    {"/page/style.css", "text/css; charset=utf-8", style_css, sizeof style_css},
    {"/page/agents.js", SCRIPT, agents_js, sizeof agents_js},
    {"/page/app.js", SCRIPT, app_js, sizeof app_js},
    {"/page/base.js", SCRIPT, base_js, sizeof base_js},
    {"/page/chat.js", SCRIPT, chat_js, sizeof chat_js},
    {"/page/cluster.js", SCRIPT, cluster_js, sizeof cluster_js},
    {"/page/conversations.js", SCRIPT, conversations_js, sizeof conversations_js},
    {"/page/evaluations.js", SCRIPT, evaluations_js, sizeof evaluations_js},
    {"/page/form.js", SCRIPT, form_js, sizeof form_js},
    {"/page/inbox.js", SCRIPT, inbox_js, sizeof inbox_js},
    {"/page/inspector.js", SCRIPT, inspector_js, sizeof inspector_js},
    {"/page/knowledge.js", SCRIPT, knowledge_js, sizeof knowledge_js},
    {"/page/markdown.js", SCRIPT, markdown_js, sizeof markdown_js},
    {"/page/memory.js", SCRIPT, memory_js, sizeof memory_js},
    {"/page/messages.js", SCRIPT, messages_js, sizeof messages_js},
    {"/page/overview.js", SCRIPT, overview_js, sizeof overview_js},
    {"/page/sample.js", SCRIPT, sample_js, sizeof sample_js},
    {"/page/schedules.js", SCRIPT, schedules_js, sizeof schedules_js},
    {"/page/session.js", SCRIPT, session_js, sizeof session_js},
    {"/page/socket.js", SCRIPT, socket_js, sizeof socket_js},
    {"/page/timeline.js", SCRIPT, timeline_js, sizeof timeline_js},
    {"/page/workflows.js", SCRIPT, workflows_js, sizeof workflows_js},
    {NULL, NULL, NULL, 0},
};

const struct orchestra_page_file *orchestra_page_files(void) { return files; }
