package paxos

import (
	"errors"
	"fmt"
)

var (
	// ErrInvalidConfig indicates invalid arguments to [NewInstance], [NewAcceptor] or
	// [NewProposer].
	ErrInvalidConfig = errors.New("invalid Paxos configuration")
	// ErrInvalidRequest indicates a request that no correct proposer sends. The acceptor's state is
	// unchanged.
	ErrInvalidRequest = errors.New("invalid Paxos request")
	// ErrMalformedRecord matches every error returned by [DecodeRecord].
	ErrMalformedRecord = errors.New("malformed Paxos acceptor record")
)

func invalidConfigError(instance uint64, format string, args ...any) error {
	return fmt.Errorf("%w: instance %d: %s", ErrInvalidConfig, instance, fmt.Sprintf(format, args...))
}

func invalidRequest(instance uint64, b Ballot, format string, args ...any) error {
	return fmt.Errorf("%w: instance %d, ballot %v: %s", ErrInvalidRequest, instance, b, fmt.Sprintf(format, args...))
}
