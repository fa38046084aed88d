package ring

import "errors"

var (
	// ErrInvalidPlanInput matches every error returned by [Plan]. The message names the invalid
	// field of [PlanInput].
	ErrInvalidPlanInput = errors.New("cannot plan a ring layout")
	// ErrEncoding matches every error returned by [DecodeEpoch].
	ErrEncoding = errors.New("malformed ring epoch encoding")
	// ErrInvalidTransition indicates an invalid epoch transition. It matches every error returned
	// by [Epoch.Begin], [Epoch.Commit], [Epoch.Abort] and [Epoch.Follows].
	ErrInvalidTransition = errors.New("invalid ring epoch transition")
)
