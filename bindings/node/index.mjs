import Node from './index.js';

export default Node;
export { Node };
export const { ApplyFailure, Client, check, env, recover, restore } = Node;
