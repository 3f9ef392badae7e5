import Node from './index.js';

export default Node;
export { Node };
export const { ApplyFailure, recover, restore } = Node;
