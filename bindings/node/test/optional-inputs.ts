// Compiled by optional-inputs.test.js with `exactOptionalPropertyTypes`, never run.

import Node = require('..');

/** The optional keys of `T` that refuse `undefined`. */
type Refusing<T> = { [K in keyof T]-?: {} extends Pick<T, K> ? (Record<K, undefined> extends Pick<T, K> ? never : K) : never }[keyof T];

declare const refusing:
  | Refusing<Node.Options>
  | Refusing<Node.EmittingOptions>
  | Refusing<Node.GivenOptions>
  | Refusing<Node.GivenEmittingOptions>
  | Refusing<Node.ClientOptions>
  | Refusing<Node.TlsCredentials>
  | Refusing<Node.Limits>
  | Refusing<Node.Abortable>
  | Refusing<Node.LockOptions>
  | Refusing<Node.QueryOptions>
  | Refusing<Node.RecoverOptions>
  | Refusing<Node.Connection>
  | Refusing<Node.Persistence>;
export const none: never = refusing;

export const node = new Node({ listen: process.env['LISTEN'], peers: process.env['PEERS']?.split(','), dataDir: process.env['DATA'] });
