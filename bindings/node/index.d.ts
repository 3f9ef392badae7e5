/// <reference types="node" />
import { EventEmitter } from 'node:events';

declare namespace Node {
  /** The names of the states that a node can be in. */
  type State = 'idle' | 'follower' | 'candidate' | 'leader' | 'stopped';

  type Callback<T = void> = (error?: Error | null, result?: T) => void;

  interface Options<Command = any, Result = any> {
    /** The id of the node. Default: one that `uuid` makes. */
    id?: string | null;
    /** The id of the cluster. */
    cluster?: string | null;
    /** The way to the peers. Without one the node is alone. */
    transport?: Transport | null;
    /** Where log, term and vote are kept, and what applies the log. Default: in memory. */
    persistence?: Persistence<Command> | null;
    /** Applies a command, where there is no persistence. What it returns is what `command` resolves with. */
    apply?: ((command: Command, index: number) => Result | Promise<Result>) | null;
    /** How commands and snapshots are stored. `v8` also keeps Map, Set, Date, BigInt and binary values. Default: `json`. */
    encoding?: 'json' | 'v8' | null;
    /** Returns a value that is equal on members with equal states, such as a checksum. Default: the snapshot. */
    digest?: (() => unknown) | null;
    /** Returns the whole state. The snapshot fails if `encoding` would drop content. */
    snapshot?: (() => any) | null;
    /** Replaces the state by one that `snapshot` gave. */
    restore?: ((state: any) => void | Promise<void>) | null;
    /** After how many entries `snapshot` is called, and the log cut. Default: 1,000,000, and never more than 64 MiB. */
    snapshotAfter?: number | null;
    /** Where to listen: from here on the transport is Skiff's own. */
    listen?: string | null;
    /** Where others reach the node, if not where it listens. */
    advertise?: string | null;
    /** Whether others than this machine may connect, unencrypted. */
    insecure?: boolean | null;
    /** Where the data is kept. */
    dataDir?: string | null;
    /** Whom to form a cluster with. */
    peers?: string[] | null;
    /** Founds a cluster of one. */
    bootstrap?: boolean | null;
    /** Never creates a cluster: a node without data waits for the existing one. Needs `listen` or `dataDir`. */
    forbidBootstrap?: boolean | null;
    /** A removed or diverged node sets its data aside and joins as a new one. Ignored with `bootstrap`. */
    rejoin?: boolean | null;
    /** With `invitation`, new nodes wait for `skiff member add`. Default: as the cluster was created, else `open`. */
    admission?: 'open' | 'invitation' | null;
    /** A follower passes commands on to the leader. */
    forwardCommands?: boolean | null;
    /** Makes ids. */
    uuid?: (() => string) | null;
    /** Milliseconds between signs of life of a leader. Default: 50. */
    heartbeatInterval?: number | null;
    /** The shortest time without a leader before an election, in milliseconds. Default: 150. */
    minElectionTimeout?: number | null;
    /** The longest such time. Default: 300. */
    maxElectionTimeout?: number | null;
    /** How long a command may take, in milliseconds. Default: 3000. */
    commandTimeout?: number | null;
    /** How many calls may be unanswered on one connection. Default: 1. */
    callsAtOnce?: number | null;
  }

  interface Transport {
    connect(peer: string): Connection;
  }

  interface Connection {
    invoke(type: string, args: object, callback: Callback<any>): void;
    listen(called: (type: string, args: any, reply: Callback<any>) => void): void;
    close?(callback: Callback): void;
  }

  interface Entry<Command = any> {
    term: number;
    command: Command;
  }

  /** What `saveMeta` is given and `loadMeta` gives back. */
  interface Meta<Command = any> {
    currentTerm: number;
    votedFor: string | null;
    log: ArrayLike<Entry<Command>>;
  }

  /** What has changed: `keep` entries stay, then `entries` follow. */
  interface Change<Command = any> {
    currentTerm: number;
    votedFor: string | null;
    keep: number;
    entries: Entry<Command>[];
  }

  interface Persistence<Command = any> {
    /** Keeps the whole state. Needed unless there is `appendMeta`. */
    saveMeta?(nodeId: string, state: Meta<Command>, callback: Callback): void;
    /** Keeps what has changed. Used instead of `saveMeta` if it is there. */
    appendMeta?(nodeId: string, change: Change<Command>, callback: Callback): void;
    loadMeta(nodeId: string, callback: Callback<Meta<Command> | null>): void;
    applyLog(nodeId: string, commitIndex: number, entry: Entry<Command>, callback: Callback<any>): void;
    lastAppliedCommitIndex(nodeId: string, callback: Callback<number | null>): void;
  }

  /** An error of this package. */
  interface Failure extends Error {
    code: string;
    /** What is known of the effect of a command. */
    outcome?: 'not applied' | 'unknown' | 'applied';
    /** Who leads, if known. */
    leader?: string;
    /** Where it listens. */
    leaderAddress?: string;
  }

  /** Thrown by `apply` when this node cannot apply a command now. The node emits it as `error` and retries. */
  interface ApplyFailure extends Error {
    code: 'EAPPLY';
    /** The command's log index, set by the node. */
    index?: number;
  }

  /** The IDs of the members, grouped by their state at `index`. */
  interface Comparison {
    index: number;
    /** Members that agree with a majority. */
    equal: string[];
    different: string[];
    /** Members that did not answer in time, or that use another encoding. */
    silent: string[];
  }

  interface Backup {
    /** The index of the last entry in the backup. */
    index: number;
    /** The term of that entry. */
    term: number;
    /** The size of the state in bytes. */
    size: number;
  }

  interface Restored extends Backup {
    /** The ID of the only member. */
    id: string;
    /** The `cluster` option to start it with. */
    cluster: string;
  }

  interface RecoverOptions {
    /** Describes the recovery and changes nothing. */
    dryRun?: boolean | null;
    /** The log indices of commands to drop. */
    skip?: number[] | null;
    /** The node's ID afterwards. Default: unchanged. */
    id?: string | null;
    /** The cluster's name afterwards. Default: unchanged. */
    cluster?: string | null;
  }

  interface Recovery {
    id: string;
    cluster: string;
    /** The index of the last entry kept. */
    index: number;
    /** The term of that entry. */
    term: number;
    /** The old members, which the new instance refuses. */
    fencedOut: { name: string; address: string }[];
    /** Corruption, and other reasons to prefer another survivor. */
    warnings: string[];
    /** What is kept and what may be lost, for an operator. */
    summary: string;
    /** The prefix of the original files, which stay in the directory; null in a dry run. */
    originals: string | null;
  }

  interface Limits {
    signal?: AbortSignal | null;
    /** In milliseconds. */
    timeout?: number | null;
  }

  /** The events of a node, with what their listeners are given. */
  interface Events<Self = Node> {
    loaded: [];
    /** Before the node changes its state. */
    state: [state: State, node: Self];
    idle: [node: Self];
    follower: [node: Self];
    candidate: [node: Self];
    leader: [node: Self];
    /** The node failed, or was stopped while it led. */
    stopped: [node: Self];
    'new leader': [leader?: string];
    'election timeout': [];
    'applied log': [index: number];
    error: [error: Error];

    /** With a transport of yours: what the node does in detail, as in 2014. */
    'reset election timeout': [];
    heartbeat: [];
    'vote granted': [candidate: string];
    'slow save': [];
    'outgoing call': [peer: Peer, type: string, args: any];
    response: [peer: Peer, error: Error | null | undefined, answer: any];
    RequestVote: [call: [args: any, reply: Callback<any>]];
    AppendEntries: [call: [args: any, reply: Callback<any>]];
    reply: [answer: [error: null, answer: any]];

    /** With Skiff's own transport: for whom or what the node waits before it can serve. */
    waiting: string[];
    connected: [peer: string];
    disconnected: [peer: string, reason: string];
    refused: [address: string, reason: string];
    joined: [member: string, address: string];
    left: [member: string];
  }

  type Event =
    | { type: 'loaded' }
    | { type: 'state'; state: State }
    | { type: 'new leader'; leader?: string }
    | { type: 'election timeout' }
    | { type: 'applied log'; index: number }
    | { type: 'error'; error: Error }
    | { type: 'lagged'; missed: number };

  interface Peer extends EventEmitter {
    /** The string that `join` takes. With `listen` or `dataDir`, this is the address. */
    readonly id: string;
    /** With `listen` or `dataDir`: where the peer is reached. */
    readonly address?: string;
    /** With `listen` or `dataDir`: the peer's `node.id`, once the membership is known. */
    readonly name?: string;
  }
}

interface Node<Command = any, Result = any> extends EventEmitter {
  /** Without the `id` option, this is undefined until `loaded` if `dataDir` already holds data. */
  readonly id: string;
  readonly cluster: { id: string; options: object };
  readonly options: Node.Options<Command, Result>;
  readonly peers: Node.Peer[];
  readonly loaded: boolean;
  readonly state: { name: Node.State };
  /** The id of who leads, if known. */
  readonly leader: string | undefined;
  /** Where the node listens, if it does. */
  readonly address?: string;
  currentTerm(): number;
  onceLoaded(callback: () => void): void;
  /** Names a peer. Each node must be told of all others, at each start. */
  join(peer: string): void;
  /** Resolves once this node knows who leads. */
  ready(): Promise<void>;
  /** Has a command agreed on and applied. */
  command(command: Command, callback: (error?: Node.Failure | null, result?: Result) => void): void;
  command(
    command: Command,
    limits: Node.Limits | null | undefined,
    callback: (error?: Node.Failure | null, result?: Result) => void,
  ): void;
  command(command: Command, limits?: Node.Limits | null): Promise<Result>;
  /** Resolves once this node has applied all that was acknowledged before. `look` runs between two commands. Needs `listen` or `dataDir`. */
  read<T = void>(look?: () => T | Promise<T>): Promise<T>;
  /** How the node stands. Needs `listen` or `dataDir`. */
  status(): Promise<Record<string, any>>;
  /** Compares the states of all members. A member that differs from the majority stops. Needs `listen` or `dataDir`. */
  compare(): Promise<Node.Comparison>;
  /** Writes a snapshot with every acknowledged command to a new file. Needs `listen` or `dataDir`. */
  backup(file: string): Promise<Node.Backup>;
  /** Has this node removed from the cluster. Needs `listen` or `dataDir`. */
  leave(): Promise<void>;
  /** What the node tells from now on, until it is stopped. */
  watch(): AsyncGenerator<Node.Event, void, void>;
  stop(callback: () => void): void;
  stop(): Promise<void>;
  /** Stops the node at the end of its block: `await using node = new Node()`. */
  [Symbol.asyncDispose](): Promise<void>;

  on<E extends keyof Node.Events>(event: E, listener: (...args: Node.Events<this>[E]) => void): this;
  on(event: string | symbol, listener: (...args: any[]) => void): this;
  once<E extends keyof Node.Events>(event: E, listener: (...args: Node.Events<this>[E]) => void): this;
  once(event: string | symbol, listener: (...args: any[]) => void): this;
}

interface NodeConstructor {
  new <Command = any, Result = any>(options?: Node.Options<Command, Result> | null): Node<Command, Result>;
  <Command = any, Result = any>(options?: Node.Options<Command, Result> | null): Node<Command, Result>;
  readonly Node: NodeConstructor;
  readonly ApplyFailure: new (message?: string, options?: { cause?: unknown }) => Node.ApplyFailure;
  /** Creates the data directory of the only member of a new cluster instance from a backup. */
  restore(file: string, options: Node.Options & { dataDir: string }): Promise<Node.Restored>;
  /** Makes a stopped node the only member of a new cluster instance, after the quorum is lost for good. */
  recover(dataDir: string, options?: Node.RecoverOptions | null): Promise<Node.Recovery>;
}

declare const Node: NodeConstructor;
export = Node;
