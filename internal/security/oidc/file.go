package oidc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/starling-db/starling/internal/base/textfile"
)

func (v *Verifier) newFileSource() *source {
	return &source{
		interval: fileInterval, minInterval: fileInterval, log: v.opts.Log,
		load: func(context.Context) error {
			sets, err := readKeyFile(v.opts.KeysFile)
			if err == nil {
				var keysByIssuer map[string]keySet
				keysByIssuer, err = assignToIssuers(sets, slices.Sorted(maps.Keys(v.opts.Issuers)))
				v.setFileKeys(keysByIssuer)
			}
			if err != nil {
				return fmt.Errorf("--oidc-keys %s: %w", v.opts.KeysFile, err)
			}
			return nil
		},
	}
}

// readKeyFile reads a key set, or an array of them.
func readKeyFile(path string) ([]keySet, error) {
	// Opening a pipe would block.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // the file was only read
	text, err := readDocument(f)
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, err
	}
	var documents []json.RawMessage
	if json.Unmarshal(text, &documents) != nil || len(documents) == 0 {
		documents = []json.RawMessage{text}
	}
	var sets []keySet
	for _, document := range documents {
		set, err := parseKeySet(document)
		if err != nil {
			return nil, err
		}
		sets = append(sets, set)
	}
	return sets, nil
}

// assignToIssuers gives each issuer its key set. No set serves two issuers, because the holder of its keys could then
// act as the users of both. The result is valid despite an error, so that one mistake does not keep a withdrawn key alive.
func assignToIssuers(sets []keySet, listed []string) (_ map[string]keySet, err error) {
	if len(listed) == 0 {
		if len(sets) > 1 || sets[0].issuer == "" {
			return nil, errors.New(`--oidc-issuers is empty, so the file must be one key set with the member "issuer"`)
		}
		listed = []string{sets[0].issuer}
	}
	keysByIssuer := map[string]keySet{}
	for _, set := range sets {
		if set.issuer == "" && len(listed) == 1 {
			set.issuer = listed[0]
		}
		switch _, isRepeated := keysByIssuer[set.issuer]; {
		case set.issuer == "":
			err = errors.New(`with several issuers, the file must be an array of key sets, each with the member "issuer"`)
		case !slices.Contains(listed, set.issuer):
			err = fmt.Errorf("the issuer %.256q is not in --oidc-issuers", set.issuer)
		case isRepeated:
			err = fmt.Errorf("the issuer %s has two key sets", set.issuer)
		default:
			keysByIssuer[set.issuer] = set
		}
	}
	for _, issuer := range listed {
		set := keysByIssuer[issuer]
		keysByIssuer[issuer] = set // an issuer without keys is still trusted
		if empty := set.checkNotEmpty(); err == nil && empty != nil {
			err = fmt.Errorf("issuer %s: %w", issuer, empty)
		}
	}
	return keysByIssuer, err
}

func (v *Verifier) setFileKeys(keysByIssuer map[string]keySet) {
	if maps.EqualFunc(v.trust.Load().keysByIssuer, keysByIssuer, func(a, b keySet) bool { return bytes.Equal(a.text, b.text) }) {
		return
	}
	v.trust.Store(&trust{keysByIssuer: keysByIssuer})
	for issuer, set := range keysByIssuer {
		set.log(v.opts.Log, issuer)
	}
}
