import Node from './index.js';

export default Node;
export { Node };
export const { ApplyFailure, Client, recover, restore } = Node;
