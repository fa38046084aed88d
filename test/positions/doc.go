// Package positions checks that each position that a client keeps, such as a checkpoint or a token, either
// stays correct across an accepted loss or is rejected.
package positions
