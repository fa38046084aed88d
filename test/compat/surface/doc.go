// Package surface has lists of all that programs, operators and nodes name: what the client library exports, the messages on the wire,
// the metrics and the settings. Whatever an earlier release had must still be there, as it was.
package surface
