%% A host of ra groups, with the commands `start`, `settle` and `load` of protocol.rs.
-module(ra_host).
-export([main/0, init/1, apply/3]).
-compile({no_auto_import, [apply/3]}).

init(_) -> 0.

apply(#{index := Index}, _, Count) when Index rem 100000 == 0 ->
    {Count + 1, Count + 1, [{release_cursor, Index, Count + 1}]};
apply(_, _, Count) ->
    {Count + 1, Count + 1}.

main() ->
    ok = logger:set_primary_config(level, none),
    {ok, _} = ra:start_in("."),
    serve([list_to_atom(Host) || Host <- init:get_plain_arguments()]).

serve(Hosts) ->
    [Command | Numbers] = string:lexemes(io:get_line(""), " \n"),
    io:format("~w~n", [run(Command, [list_to_integer(N) || N <- Numbers], Hosts)]),
    serve(Hosts).

name(Group) -> list_to_atom("g" ++ integer_to_list(Group)).

%% Each host creates a third of the groups, and so leads them.
run("start", [Count], Hosts) ->
    [create(G, [node() | Hosts -- [node()]]) || G <- lists:seq(1, Count), lists:nth(G rem 3 + 1, Hosts) == node()],
    [];
run("settle", _, _) ->
    [];
run("load", [Groups, Callers, Millis], _) ->
    Servers = [{name(C rem Groups + 1), node()} || C <- lists:seq(1, Callers)],
    Led = [Server || {Name, _} = Server <- Servers, ra_leaderboard:lookup_leader(Name) == Server],
    {Start, Parent, Value} = {micros() + Millis * 200, self(), binary:copy(<<7>>, 256)},
    [spawn_link(fun() -> Parent ! {done, call(S, Value, Start, Start + Millis * 1000, [])} end) || S <- Led],
    All = lists:sort([0 | lists:append([receive {done, Latencies} -> Latencies end || _ <- Led])]),
    [(length(All) - 1) * 1000 / Millis, lists:nth(length(All) * 99 div 100 + 1, All) / 1000].

create(Group, Hosts) ->
    Servers = [{name(Group), Host} || Host <- Hosts],
    {ok, _, []} = ra:start_cluster(default, name(Group), {module, ?MODULE, #{}}, Servers),
    ra:transfer_leadership(hd(Servers), hd(Servers)).

call(Server, Value, Start, End, Latencies) ->
    Began = micros(),
    case Began < End andalso ra:process_command(Server, Value, 30000) of
        false -> Latencies;
        {ok, _, Leader} when Began >= Start -> call(Leader, Value, Start, End, [micros() - Began | Latencies]);
        _ -> call(Server, Value, Start, End, Latencies)
    end.

micros() -> erlang:monotonic_time(microsecond).
