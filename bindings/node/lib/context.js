'use strict';

const { AsyncResource } = require('node:async_hooks');

/**
 * Binds a function to the current asynchronous context. Unlike `AsyncResource.bind`, it defines no
 * properties, since it can run for every command.
 * @template {unknown[]} Args
 * @template Result
 * @param {(...args: Args) => Result} callback
 * @returns {(this: unknown, ...args: Args) => Result}
 */
const bindContext = (callback) => {
  const resource = new AsyncResource('Skiff');
  return function (...args) {
    return resource.runInAsyncScope(callback, this, ...args);
  };
};

module.exports = bindContext;
