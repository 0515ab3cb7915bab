package main

import (
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

// never is later than all times of a run, and leaves room for sums.
const never = math.MaxInt64 / 4

const keyTimeout = time.Minute

// entry is the state of one key or lock. Values and fencing numbers are above 0.
type entry struct {
	// The value of a key, or the fencing number of the holder. 0 if there is none.
	value int64
	// A mortal key has a deadline somewhere from earliest to latest.
	mortal           bool
	earliest, latest int64
	// The highest fencing number so far.
	fence int64
}

// judge returns the first verdict that is not Ok, and its key.
func judge(head Head, calls []Call) (porcupine.CheckResult, string) {
	model := porcupine.NondeterministicModel{
		Init: func() []any { return []any{entry{}} },
		Step: func(state, call, _ any) []any { return step(head, state.(entry), call.(Call)) },
	}
	var keys []string
	histories := map[string][]porcupine.Operation{}
	for _, call := range calls {
		if histories[call.Key] == nil {
			keys = append(keys, call.Key)
		}
		operation := porcupine.Operation{Input: call, Call: call.Invoked, Return: call.end()}
		histories[call.Key] = append(histories[call.Key], operation)
	}
	model.Equal = func(one, other any) bool { return one == other }
	for _, key := range keys {
		verdict := porcupine.CheckOperationsTimeout(model.ToModel(), histories[key], keyTimeout)
		if verdict != porcupine.Ok {
			return verdict, key
		}
	}
	return porcupine.Ok, ""
}

func (call Call) end() int64 {
	if call.Answered == nil {
		return never
	}
	return *call.Answered
}

// gives tells whether the call may have had this result. 0 stands for none, too.
func (call Call) gives(result int64) bool {
	if call.Result == nil {
		return call.Answered == nil || result == 0
	}
	return *call.Result == result
}

// step returns the states in which the call may leave its key. A call has an agreed time from 2·D
// before it was sent to D after its answer, unless more than f clocks were wrong by then.
func step(head Head, state entry, call Call) (next []any) {
	from, to := call.Invoked-2*head.ClockError, call.end()+head.ClockError
	clocksAreRight := head.ClocksWrongFrom == nil || call.end() < *head.ClocksWrongFrom
	if !clocksAreRight {
		from, to = -never, never
	}
	// A read without an order sees the time of the last decree, however old that is.
	if call.Op == "get-fresh" || call.Op == "listed" {
		from = -never
	}
	var found []entry
	if !state.mortal || from < state.latest {
		found = append(found, state)
	}
	if state.mortal && state.earliest <= to {
		found = append(found, entry{})
	}
	ttl := call.TTLms * int64(time.Millisecond)
	written := entry{value: call.Value}
	if ttl > 0 {
		written = entry{value: call.Value, mortal: true, earliest: from + ttl, latest: to + ttl}
	}
	for _, state := range found {
		if after, fits := apply(state, written, call, clocksAreRight); fits {
			next = append(next, after)
		}
	}
	return next
}

func apply(state, written entry, call Call, clocksAreRight bool) (after entry, fits bool) {
	var exists int64
	if state.value != 0 {
		exists = 1
	}
	switch call.Op {
	case "get", "get-fresh":
		return state, call.gives(state.value)
	case "listed":
		return state, call.gives(exists)
	case "set":
		return written, true
	case "set-if-absent":
		if exists == 1 {
			return state, call.gives(0)
		}
		return written, call.gives(1)
	case "delete":
		return entry{}, call.gives(exists)
	case "increment":
		state.value++
		return state, call.gives(state.value)
	case "acquire":
		if call.Result == nil || *call.Result <= state.fence {
			return state, false
		}
		return entry{value: *call.Result, fence: *call.Result}, exists == 0 || !clocksAreRight
	case "release":
		if state.value == call.Value {
			state.value = 0
		}
		return state, true
	}
	return state, false
}
