// Package sets is an executable model of optimistic sets, together with the promises and lookups of retries. Its
// decisions are those of the real causal package.
//
// One item has three owners with skewed clocks. Clients make sets, deletes, blind puts, and puts with the context of a
// weak or a quorum read. They hedge, and retry with or without a promise. Messages are delayed and lost, replicas exchange
// states at random, and an owner may have lost its data. A quorum read repairs nothing. The model omits fallbacks,
// expiration and garbage collection, which the simulation covers.
//
// Each rule can be switched off, and the tests show that the checks then fail. To run more seeds:
//
//	go test ./test/model/sets -run TestAllRules -seeds 1000000
package sets
