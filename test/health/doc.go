// Package health tests that a node that cannot serve requests reports it on every port, in its
// metrics and to starling doctor.
package health
