/**
 * Describes the settings that differ. The conflict policy counts even if the call omits it, because it
 * decides what the application's writes mean.
 * @param {Record<string, unknown>} wanted @param {Record<string, unknown>} actual Both as in the HTTP API.
 */
export function differences(wanted: Record<string, unknown>, actual: Record<string, unknown>): string[];
