package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
)

// NamedRule is a retention rule with its name.
type NamedRule struct {
	Name string
	archive.RetentionRule
}

// The names of the daily and monthly retention rules.
const (
	DailyRuleName   = "daily"
	MonthlyRuleName = "monthly"
)

var (
	// ErrRuleNotFound indicates that no retention rule has the given name.
	ErrRuleNotFound = errors.New("no retention rule has that name")
	// ErrRuleExists indicates that a conflicting retention rule has the given name.
	ErrRuleExists = errors.New(
		"a different retention rule already has that name; choose another name, or remove the existing rule first")
)

// ListRules returns a cluster's retention rules, sorted by name.
func (a *Archive) ListRules(ctx context.Context, cluster string) ([]NamedRule, error) {
	return a.listRulesInStore(ctx, a.opts.Store.Sub(cluster))
}

func (a *Archive) listRulesInStore(ctx context.Context, s *store.Store) (out []NamedRule, err error) {
	for entry, err := range s.List(ctx, archive.RetentionPrefix, "") {
		if err != nil {
			return nil, err
		}
		if archive.ValidateRuleName(strings.TrimPrefix(entry.Name, archive.RetentionPrefix)) != nil {
			continue // not a rule, but a stray file such as an editor's backup
		}
		o, err := history.Open(ctx, s, a.opts.Key, entry.Name)
		if errors.Is(err, store.ErrNotFound) {
			continue // deleted after the listing
		}
		if err != nil {
			return nil, err
		}
		rule, err := o.RetentionRule()
		if err != nil {
			return nil, err
		}
		out = append(out, NamedRule{strings.TrimPrefix(entry.Name, archive.RetentionPrefix), rule})
	}
	return out, nil
}

// maxArchiveLag is the longest expected delay before a write reaches the archive. SetRule accepts a
// restore point within the last maxArchiveLag even if the archive has not reached that point yet.
const maxArchiveLag = time.Hour

// SetRule creates a retention rule, or changes the count of a daily or monthly rule. If the rule
// names a time that cannot be restored exactly, the error matches history.ErrNotRestorable. If the name
// belongs to another restore point or kind of rule, the error matches ErrRuleExists.
func (a *Archive) SetRule(ctx context.Context, cluster string, k NamedRule) error {
	if err := archive.ValidateRuleName(k.Name); err != nil {
		return err
	}
	existing, err := a.ListRules(ctx, cluster)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(existing, func(o NamedRule) bool { return o.Name == k.Name })
	if i >= 0 && existing[i].RetentionRule != k.RetentionRule &&
		(k.Kind == archive.RetainPoint || existing[i].Kind != k.Kind) {
		return fmt.Errorf("%q: %w", k.Name, ErrRuleExists)
	}
	s, name := a.opts.Store.Sub(cluster), archive.RetentionPrefix+k.Name
	switch {
	case i < 0:
		err = a.writeNote(ctx, s, name, k.Append(nil))
	case existing[i].RetentionRule != k.RetentionRule:
		// Replace the rule atomically. If it were deleted and then rewritten, a prune in between
		// could delete the objects that it retains.
		err = a.replaceNote(ctx, s, name, k.Append(nil))
	}
	if err != nil || k.Kind != archive.RetainPoint {
		return err
	}
	// Check the restore point only after writing the rule, because until then a concurrent prune
	// could delete the objects that it needs.
	if err = a.checkRestorable(ctx, cluster, k.At); err != nil && i < 0 {
		err = errors.Join(err, s.Delete(ctx, name))
	}
	return err
}

// writeNote creates a note (a header-only archive object) with the given payload.
func (a *Archive) writeNote(ctx context.Context, s *store.Store, name string, payload []byte) error {
	return history.WriteNote(ctx, s, a.opts.Key, a.opts.Rand, name, payload)
}

// replaceNote overwrites a note (a header-only archive object) atomically.
func (a *Archive) replaceNote(ctx context.Context, s *store.Store, name string, payload []byte) error {
	object, size, err := a.opts.Key.Seal(name, a.opts.Rand, payload, archive.Blocks{})
	if err != nil {
		return err
	}
	return s.Replace(ctx, name, object, size)
}

// checkRestorable returns an error unless every bucket that existed at the given time can be
// restored to it. It accepts a recent time that has not been archived yet.
func (a *Archive) checkRestorable(ctx context.Context, cluster string, at causal.HLC) error {
	s, err := a.buildInventory(ctx, cluster)
	if err != nil {
		return err
	}
	if err := s.findLatestRestorable(ctx); err != nil {
		return err
	}
	h := s.history
	if age := a.opts.Now().Sub(at.Next().Time()); at > h.Frontier && age >= 0 && age < maxArchiveLag {
		return nil
	}
	point := archive.Span{From: at.Boundary(), End: at}
	tl, err := s.buildTimeline(ctx, archive.Spans{point})
	for _, o := range s.metadata {
		if damaged := s.damageByPath[o.Path()]; damaged != nil &&
			(!s.isCold(o) || tl != nil && tl.coldTimes.Overlaps(point)) {
			err = errors.Join(err, damaged)
		}
	}
	if err != nil {
		return err
	}
	logStart := causal.MaxHLC
	for _, l := range tl.archivingPeriods {
		if l.enabled && l.times.From < at && at <= l.times.End && l.logStart < at {
			logStart = l.logStart
		}
	}
	if logStart == causal.MaxHLC {
		return fmt.Errorf("archiving was not active at %s: %w", archive.FormatBoundary(at), history.ErrNotRestorable)
	}
	hasBucket := false
	for _, l := range tl.lifetimes {
		if max(l.times.From, tl.restoringUntil(l.Bucket)) < at && at <= l.times.End {
			if _, err := h.PlanCut(ctx, l.Bucket, at, logStart); err != nil {
				return err
			}
			hasBucket = hasBucket || tl.isUserBucket(l.Bucket)
		}
	}
	if !hasBucket {
		return fmt.Errorf("the archive has no state of any bucket at %s: %w", archive.FormatBoundary(at), history.ErrNotRestorable)
	}
	// A restore would refuse the point, perhaps after the exact times around it have been pruned.
	next, inexact, err := h.IsInexactAt(ctx, at)
	if inexact {
		return fmt.Errorf("the archive has no exact state for %s; the next exact time is %s: %w",
			archive.FormatBoundary(at), archive.FormatBoundary(next), history.ErrNotRestorable)
	}
	return err
}

// DeleteRule removes a retention rule. The error matches ErrRuleNotFound if it does not exist.
func (a *Archive) DeleteRule(ctx context.Context, cluster, name string) error {
	rules, err := a.ListRules(ctx, cluster)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(rules, func(k NamedRule) bool { return k.Name == name }) {
		return fmt.Errorf("%q: %w", name, ErrRuleNotFound)
	}
	return a.opts.Store.Sub(cluster).Delete(ctx, archive.RetentionPrefix+name)
}

// retainedTimes returns the times that must remain restorable: every time t >= from, and the
// restore points of the rules. The latest argument is the time from which daily and monthly rules
// count back.
func retainedTimes(from, latest causal.HLC, rules []NamedRule) archive.Spans {
	spans := []archive.Span{{From: from.Boundary(), End: causal.MaxHLC}}
	for _, k := range rules {
		for _, at := range k.RestorePoints(latest) {
			spans = append(spans, archive.Span{From: at.Boundary(), End: at})
		}
	}
	return archive.Union(spans...)
}
