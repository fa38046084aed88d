// Package servercmd implements starling server, which runs one node. It handles process-wide
// concerns: signals, crashes, logging, garbage collector tuning and systemd notifications.
package servercmd
