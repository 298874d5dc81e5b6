%% The calls scenario in Erlang/OTP. One node hosts a process for each key, another hosts the callers, and Erlang
%% distribution connects them. The scenario starts both nodes.
%%
%% The code is tuned for speed: it sends plain messages to known processes. gen_server:call also monitors the callee,
%% which halves throughput.
-module(echo).
-export([serve/0, call/0, answer/0]).

-define(KEYS, 10000).
%% The largest latency in the histogram, in µs. Slower calls are recorded as this value.
-define(LONGEST, 1000000).

serve() -> io:format("ready~n").

%% Reads lines of "OUTSTANDING MILLISECONDS". Runs a round for each, and prints the call count, p50 and p99 in µs.
call() ->
    Server = 'server@127.0.0.1',
    true = net_kernel:connect_node(Server),
    Processes = [spawn(Server, ?MODULE, answer, []) || _ <- lists:seq(1, ?KEYS)],
    %% The callers share a persistent term, because passing the tuple would copy it into every caller.
    persistent_term:put(processes, list_to_tuple(Processes)),
    rounds().

answer() ->
    receive
        {Caller, Call, Text} -> Caller ! {Call, Text}
    end,
    answer().

rounds() ->
    case io:fread("", "~d ~d") of
        {ok, [Outstanding, Milliseconds]} ->
            Times = counters:new(?LONGEST, [write_concurrency]),
            End = now_us() + Milliseconds * 1000,
            Text = binary:copy(<<"x">>, 100),
            Callers = [
                spawn_monitor(fun() -> exit({made, call(First, Outstanding, Text, End, Times, 0)}) end)
             || First <- lists:seq(1, Outstanding)
            ],
            Count = lists:sum([receive {'DOWN', Monitor, _, _, {made, Calls}} -> Calls end || {_, Monitor} <- Callers]),
            io:format("~b ~b ~b~n", [Count, at(Count div 2, Times, 1), at(Count * 99 div 100, Times, 1)]),
            rounds();
        Ended when Ended == eof; Ended == {error, terminated} ->
            halt()
    end.

%% Makes one call at a time until End, cycling through the keys. Returns the number of calls.
call(Number, Step, Text, End, Times, Made) ->
    Start = now_us(),
    if
        Start < End ->
            element(Number rem ?KEYS + 1, persistent_term:get(processes)) ! {self(), Number, Text},
            receive
                {Number, _} -> ok
            end,
            counters:add(Times, min(max(now_us() - Start, 1), ?LONGEST), 1),
            call(Number + Step, Step, Text, End, Times, Made + 1);
        true ->
            Made
    end.

%% Returns the latency at the given rank in the histogram, in µs.
at(Rank, Times, Time) ->
    case counters:get(Times, Time) of
        Count when Count > Rank -> Time;
        Count -> at(Rank - Count, Times, Time + 1)
    end.

now_us() -> erlang:monotonic_time(microsecond).
