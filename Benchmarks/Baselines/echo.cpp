// The calls scenario in the C++ Actor Framework (CAF 0.17, the version in Debian). One process hosts an actor for each
// key, another hosts the callers, and CAF's own networking connects them. The scenario starts both processes.
//
// The code is tuned for speed: callers hold the actors' handles and never block a thread. Two settings differ from the
// defaults. The scheduler uses a shared queue, because work-stealing threads poll even when there is no work, which
// halves throughput on two cores. Each process uses half of the cores.
//
//   echo serve PORT
//   echo call PORT      reads lines of "OUTSTANDING MILLISECONDS" and prints the call count, p50 and p99 in µs for each
#include <algorithm>
#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <iostream>
#include <string>
#include <thread>
#include <vector>

#include "caf/all.hpp"
#include "caf/io/all.hpp"

using Clock = std::chrono::steady_clock;
using std::chrono::duration_cast;
using std::chrono::microseconds;

static const size_t KEYS = 10000;
static const char HOST[] = "127.0.0.1";

static caf::behavior answer() {
  return {[](std::string &text) { return std::move(text); }};
}

static void serve(caf::actor_system &system, uint16_t port) {
  std::vector<caf::actor> actors;
  for (size_t i = 0; i < KEYS; i++) actors.push_back(system.spawn(answer));
  auto directory = system.spawn([actors]() -> caf::behavior { return {[actors](caf::get_atom) { return actors; }}; });
  if (!system.middleman().publish(directory, port, HOST)) exit(1);
  std::cout << "ready" << std::endl;
  system.await_all_actors_done();
}

static std::vector<caf::actor> find_actors(caf::actor_system &system, uint16_t port) {
  std::vector<caf::actor> found;
  auto directory = system.middleman().remote_actor(HOST, port);
  if (!directory) exit(1);
  caf::scoped_actor self{system};
  self->request(*directory, caf::infinite, caf::get_atom::value)
      .receive([&](std::vector<caf::actor> &actors) { found = std::move(actors); }, [](caf::error &) { exit(1); });
  return found;
}

// An actor that makes one call at a time, cycling through the keys.
class Caller : public caf::event_based_actor {
public:
  Caller(caf::actor_config &config, const std::vector<caf::actor> &actors, size_t first, size_t step,
         Clock::time_point end, std::vector<uint32_t> &times)
      : event_based_actor(config), actors(actors), next(first), step(step), end(end), times(times) {}

  caf::behavior make_behavior() override {
    call();
    return {};
  }

private:
  const std::vector<caf::actor> &actors;
  size_t next, step;
  Clock::time_point end;
  std::vector<uint32_t> &times;

  void call() {
    auto start = Clock::now();
    if (start >= end) return;
    request(actors[next % KEYS], caf::infinite, std::string(100, 'x')).then([this, start](const std::string &) {
      times.push_back(duration_cast<microseconds>(Clock::now() - start).count());
      call();
    });
    next += step;
  }
};

static void run_rounds(caf::actor_system &system, const std::vector<caf::actor> &actors) {
  caf::scoped_actor self{system};
  size_t outstanding, milliseconds;
  while (std::cin >> outstanding >> milliseconds) {
    auto end = Clock::now() + std::chrono::milliseconds(milliseconds);
    std::vector<std::vector<uint32_t>> times(outstanding);
    std::vector<caf::actor> callers;
    for (size_t i = 0; i < outstanding; i++)
      callers.push_back(system.spawn<Caller>(std::cref(actors), i, outstanding, end, std::ref(times[i])));
    self->wait_for(callers);
    std::vector<uint32_t> all;
    for (auto &some : times) all.insert(all.end(), some.begin(), some.end());
    std::sort(all.begin(), all.end());
    std::cout << all.size() << ' ' << all.at(all.size() / 2) << ' ' << all.at(all.size() * 99 / 100) << std::endl;
  }
}

int main(int argc, char **argv) {
  if (argc != 3) {
    std::cerr << "usage: echo serve|call PORT" << std::endl;
    return 2;
  }
  caf::actor_system_config config;
  config.load<caf::io::middleman>();
  config.set("scheduler.policy", caf::atom("sharing"));
  config.set("scheduler.max-threads", std::max(1u, std::thread::hardware_concurrency() / 2));
  caf::actor_system system{config};
  auto port = static_cast<uint16_t>(atoi(argv[2]));
  if (std::string(argv[1]) == "serve") {
    serve(system, port);
  } else {
    run_rounds(system, find_actors(system, port));
    // Exit directly, because the actor system's destructor would wait for the server's actors, which keep running.
    exit(0);
  }
}
