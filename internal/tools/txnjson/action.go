package txnjson

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/timespan"
)

// action holds the JSON fields of one transaction action, except for the bucket and key.
type action struct {
	op, ttl, fencingToken    *string // op is "put", "delete" etc.; fencingToken is a lease's fencing token
	ifVersion, causalContext *string // write conditions: a version (dot), or a causal context
	value, ifValue           byteField
	delta, ifAtLeast         *int64
	ifAbsent, ifPresent      *bool
	keepTTL                  *bool
}

func decodeAction(d decoder) (none client.Action, _ error) {
	var a action
	all := fieldTargets{
		"op": &a.op, "delta": &a.delta, "ttl": &a.ttl, "fence": &a.fencingToken, "context": &a.causalContext,
		"if_absent": &a.ifAbsent, "if_present": &a.ifPresent, "if_version": &a.ifVersion, "if_at_least": &a.ifAtLeast,
		"keep_ttl": &a.keepTTL,
	}
	a.value.addTo(all, "value")
	a.ifValue.addTo(all, "if_value")
	item, err := decodeItem(d, all)
	if err != nil {
		return none, err
	}
	value, valueErr := a.value.bytes()
	conditions, conditionErr := a.conditions()
	ttl, ttlErr := parseOptionalField(a.ttl, parseTTL)
	fence, fenceErr := parseOptionalField(a.fencingToken, parseFencingToken)
	if err := cmp.Or(valueErr, conditionErr, ttlErr, fenceErr, a.validate(value != nil, len(conditions))); err != nil {
		return none, err
	}
	if a.keepTTL != nil {
		ttl = append(ttl, client.KeepTTL())
	}
	switch opts := slices.Concat(conditions, ttl, fence); *a.op {
	case "put":
		return item.Put(value, opts...), nil
	case "add":
		return item.Add(*a.delta, opts...), nil
	case "touch":
		return item.Touch(opts...), nil
	case "delete":
		return item.Delete(opts...), nil
	default:
		return item.Check(opts...), nil
	}
}

// validate checks that the action has exactly the fields that its operation uses.
func (a *action) validate(hasValue bool, conditions int) error {
	switch {
	case a.op == nil || !slices.Contains([]string{"put", "add", "touch", "delete", "check"}, *a.op):
		return errors.New("op must be put, add, touch, delete or check")
	case hasValue != (*a.op == "put"):
		return errors.New("value is required for put, and not allowed otherwise")
	case (a.delta != nil) != (*a.op == "add"):
		return errors.New("delta is required for add, and not allowed otherwise")
	case a.ttl != nil && (*a.op == "delete" || *a.op == "check"):
		return errors.New("ttl is allowed only for put, add and touch")
	case a.keepTTL != nil && *a.op != "put" && *a.op != "add":
		return errors.New("keep_ttl is allowed only for put and add")
	case conditions > 1:
		return errors.New("an action can have only one condition")
	case conditions == 0 && *a.op == "check":
		return errors.New("check requires a condition")
	}
	return nil
}

func (a *action) conditions() ([]client.CallOption, error) {
	version, versionErr := parseOptionalField(a.ifVersion, parseIfVersion)
	context, contextErr := parseOptionalField(a.causalContext, parseContext)
	value, valueErr := a.ifValue.bytes()
	all := slices.Concat(version, context)
	if value != nil {
		all = append(all, client.IfValue(value))
	}
	if a.ifAbsent != nil {
		all = append(all, client.IfAbsent())
	}
	if a.ifPresent != nil {
		all = append(all, client.IfPresent())
	}
	if a.ifAtLeast != nil {
		all = append(all, client.IfAtLeast(*a.ifAtLeast))
	}
	return all, cmp.Or(versionErr, contextErr, valueErr)
}

// parseOptionalField parses the text of an optional JSON field into a call option. It returns no
// options if text is nil, which means that the field is absent.
func parseOptionalField(text *string, parse func(string) (client.CallOption, error)) ([]client.CallOption, error) {
	if text == nil {
		return nil, nil
	}
	opt, err := parse(*text)
	return []client.CallOption{opt}, err
}

func parseTTL(text string) (client.CallOption, error) {
	switch ttl, err := timespan.Parse(text); {
	case text == "none":
		return client.NoTTL(), nil
	case text == "keep":
		return client.KeepTTL(), nil
	case err == nil && ttl > 0:
		return client.TTL(ttl), nil
	}
	return nil, errors.New("ttl must be none, keep or a positive duration, such as 90s or 7d")
}

func parseFencingToken(text string) (client.CallOption, error) {
	token, ok := parseHex(text)
	if !ok || token == 0 {
		return nil, errors.New("fence must be the token of a lease: 16 hex digits")
	}
	return client.WithFence(token), nil
}

// parseIfVersion parses the if_version field into a write condition.
func parseIfVersion(text string) (client.CallOption, error) {
	version, err := ParseVersion(text)
	if err != nil {
		return nil, fmt.Errorf("if_version %w", err)
	}
	return client.IfVersion(version), nil
}

// ParseVersion parses a version as the CLI prints it (HLC@ACTOR) or as the HTTP API returns it
// (HLC-ACTOR). It ignores the double quotes of an ETag, and surrounding white space, such as the
// carriage return that ends a header line.
func ParseVersion(text string) (client.Dot, error) {
	text = strings.TrimSpace(text)
	if len(text) >= 2 && text[0] == '"' && text[len(text)-1] == '"' {
		text = text[1 : len(text)-1]
	}
	before, after, _ := strings.Cut(strings.Replace(text, "@", "-", 1), "-")
	hlc, hlcOK := parseHex(before)
	actor, actorOK := parseHex(after)
	if !hlcOK || !actorOK {
		return client.Dot{}, errors.New("must be HLC@ACTOR or, as in an ETag, HLC-ACTOR, where each part is 16 hex digits")
	}
	return client.Dot{HLC: client.HLC(hlc), Actor: client.Actor(actor)}, nil
}

func parseHex(text string) (uint64, bool) {
	n, err := strconv.ParseUint(text, 16, 64)
	return n, err == nil && len(text) == 16
}

// parseContext parses a causal context into a write condition. It rejects the zero context, which
// would make the action unconditional.
func parseContext(text string) (client.CallOption, error) {
	if text == "none" { // the HTTP API returns "none" as the context of an item without versions
		return client.IfAbsent(), nil
	}
	seen, err := client.ParseContext(text)
	if err != nil || seen.IsZero() {
		return nil, errors.New("context must be the context of an earlier read")
	}
	return client.WithContext(seen), nil
}
