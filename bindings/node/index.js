'use strict';

const Node = require('./lib/node');

module.exports = Node;
module.exports.Node = Node;
module.exports.ApplyFailure = require('./lib/apply-failure').ApplyFailure;
module.exports.Client = require('./lib/client');
module.exports.check = require('./lib/check');
module.exports.env = require('./lib/environment');
module.exports.recover = require('./lib/offline').recover;
module.exports.restore = require('./lib/offline').restore;
