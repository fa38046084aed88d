export type Reply = import('./exchange.js').Reply;
/**
 * Returns the reply with its `json`, or the error that it stands for.
 * @param {import('./exchange.js').Message} message @param {Reply} reply @returns {Reply | StarlingError}
 */
export function interpret(message: import('./exchange.js').Message, reply: Reply): Reply | StarlingError;
import { StarlingError } from "./errors.js";
