package main

// A lie changes the result of one call, so that no order explains it.
type lie struct {
	name string
	// The call that is changed, and the earlier call whose value or number it gets.
	victim, source func(Call) bool
	sameKey        bool
}

func isRead(call Call) bool    { return call.Op == "get" && call.Result != nil }
func isAcquire(call Call) bool { return call.Op == "acquire" }

// Increments count from 1, so only a value that was set belongs to one key and one write.
func readsSetValue(call Call) bool { return isRead(call) && *call.Result >= 1000 }

var lies = []lie{
	{"a read has the value of another key", isRead, readsSetValue, false},
	{"a read has a value that was overwritten", isRead, readsSetValue, true},
	{"two holders have one fencing number", isAcquire, isAcquire, true},
}

// tell returns a falsified copy, or nil if no calls fit. Calls are in the order of their ends.
func (lie lie) tell(calls []Call) []Call {
	for place, victim := range calls {
		if !lie.victim(victim) {
			continue
		}
		for _, source := range calls[:place] {
			if !lie.source(source) || (source.Key == victim.Key) != lie.sameKey {
				continue
			}
			if lie.sameKey && !isSuperseded(calls, source, victim) {
				continue
			}
			falsified := append([]Call(nil), calls...)
			falsified[place].Result = source.Result
			return falsified
		}
	}
	return nil
}

// isSuperseded tells whether a call strictly between the two has seen another result.
func isSuperseded(calls []Call, source, victim Call) bool {
	for _, call := range calls {
		isAlike := call.Key == source.Key && call.Op == source.Op && !call.gives(*source.Result)
		if isAlike && source.end() < call.Invoked && call.end() < victim.Invoked {
			return true
		}
	}
	return false
}
