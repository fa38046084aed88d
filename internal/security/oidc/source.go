package oidc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// fetchInterval leaves time for a few failed attempts, so that a withdrawn key stops working within an hour.
	fetchInterval = 55 * time.Minute
	// minFetchInterval protects the issuer, because anyone can send tokens with unknown keys.
	minFetchInterval = 30 * time.Second
	// maxRefreshWait is how long a token with an unknown key waits for the fetch that it has caused.
	maxRefreshWait = 3 * time.Second
	fileInterval   = 2 * time.Second
)

// source keeps the keys of one issuer, or those of the file, current. After a failure, the former keys stay in use.
//
// It replaces the key cache of the library go-oidc, which keeps withdrawn keys, and fetches again for
// every unknown one.
type source struct {
	issuer string // empty for the file
	// load reads the keys and puts them into effect.
	load                  func(context.Context) error
	interval, minInterval time.Duration
	log                   *slog.Logger

	problem atomic.Pointer[string]
	// wanted holds a request for an early refresh.
	wanted chan struct{}
	// upcoming is closed at the end of the next refresh. It is nil while that refresh may not start yet.
	upcoming atomic.Pointer[chan struct{}]
}

func (s *source) run(ctx context.Context) {
	for wait := time.Duration(0); ; {
		done := make(chan struct{})
		s.upcoming.Store(&done)
		if !workers.SleepOrWake(ctx, wait, s.wanted) {
			close(done)
			return
		}
		start := time.Now()
		if wait = 0; s.refresh(ctx) {
			wait = s.interval - s.minInterval
		}
		s.upcoming.Store(nil)
		close(done)
		if !workers.Sleep(ctx, s.minInterval-time.Since(start)) {
			return
		}
	}
}

func (s *source) refresh(ctx context.Context) (ok bool) {
	err := s.load(ctx)
	if err == nil {
		s.problem.Store(nil)
	} else if ctx.Err() == nil {
		s.problem.Store(new(err.Error()))
		retrylog.Warn(s.log, "failed to refresh the keys that verify signed tokens", "error", err)
	}
	return err == nil
}

// request asks for a refresh as soon as one is allowed. If that is now, it waits for the result, so that the first
// token with a new key works too.
func (s *source) request(ctx context.Context) {
	done := s.upcoming.Load()
	workers.Notify(s.wanted)
	if done == nil {
		return
	}
	select {
	case <-*done:
	case <-time.After(maxRefreshWait):
	case <-ctx.Done():
	}
}

func (v *Verifier) newIssuerSource(issuer string) *source {
	return &source{
		issuer: issuer, interval: fetchInterval, minInterval: minFetchInterval, log: v.opts.Log, wanted: make(chan struct{}, 1),
		load: func(ctx context.Context) error {
			set, err := fetchKeySet(ctx, v.opts.Transport, issuer)
			if err == nil {
				err = errors.Join(v.setIssuerKeys(issuer, set), set.checkNotEmpty())
			}
			if err != nil {
				return fmt.Errorf("issuer %s: %w", issuer, err)
			}
			return nil
		},
	}
}
