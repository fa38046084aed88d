package kube

import (
	"fmt"
	"maps"
	"slices"
	"testing"
)

// forEachState calls f with every combination of health and revision for n pods.
func forEachState(n int, f func([]rolloutPod)) {
	for code := range 1 << (3 * n) {
		pods := make([]rolloutPod, n)
		for i := range pods {
			bits := code >> (3 * i)
			pods[i] = rolloutPod{name: fmt.Sprint(i), health: podHealth(bits & 3), outdated: bits&4 != 0}
		}
		f(pods)
	}
}

func TestRolloutStopsAServingNodeOnlyIfAllOthersAreReady(t *testing.T) {
	forEachState(4, func(pods []rolloutPod) {
		step := nextRolloutStep(pods)
		for _, p := range step.replace {
			otherNotReady := slices.ContainsFunc(pods, func(o rolloutPod) bool { return o != p && o.health != podReady })
			if !p.outdated || p.health == podAbsent || p.health != podDown && (otherNotReady || len(step.replace) > 1) {
				t.Fatalf("%v: replaces %v", pods, step.replace)
			}
		}
		incomplete := slices.ContainsFunc(pods, func(p rolloutPod) bool { return p.outdated || p.health != podReady })
		if incomplete != (len(step.replace) > 0 || len(step.waitFor) > 0) {
			t.Fatalf("%v: the step is %v", pods, step)
		}
	})
}

// TestRolloutRepairsBrokenRelease checks that a rollout of a working revision completes even if the
// outdated pods that are down never recover.
func TestRolloutRepairsBrokenRelease(t *testing.T) {
	forEachState(4, func(pods []rolloutPod) {
		start := slices.Clone(pods)
		for range 3 * len(pods) {
			step := nextRolloutStep(pods)
			for i, p := range pods {
				switch {
				case slices.Contains(step.replace, p), p.health == podAbsent:
					pods[i].outdated, pods[i].health = false, podUnready
				case p.health == podUnready || !p.outdated:
					pods[i].health = podReady
				}
			}
		}
		if step := nextRolloutStep(pods); len(step.replace) > 0 || len(step.waitFor) > 0 {
			t.Fatalf("from %v, the rollout is stuck at %v", start, pods)
		}
	})
}

func TestSizesAfterScaleDown(t *testing.T) {
	live := make([]statefulSet, 2)
	for i, name := range []string{"s-a", "s-b"} {
		live[i].Metadata.Name, live[i].Spec.Replicas = name, 2
	}
	for _, c := range []struct {
		names    []string
		replicas int
		want     map[string]int
	}{
		{[]string{"s-a", "s-b"}, 2, nil},
		{[]string{"s-a", "s-b", "s-c"}, 3, nil},
		{[]string{"s-a", "s-b"}, 1, map[string]int{"s-a": 1, "s-b": 1}},
		{[]string{"s-a"}, 4, map[string]int{"s-a": 4, "s-b": 0}},
	} {
		if got := sizesAfterScaleDown(live, c.names, c.replicas); !maps.Equal(got, c.want) {
			t.Errorf("%v with %d replicas: got %v, want %v", c.names, c.replicas, got, c.want)
		}
	}
}
