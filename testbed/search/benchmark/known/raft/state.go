package main

import "net/http"

type Command struct {
	Method   string
	Key      string
	Value    string `json:",omitempty"`
	Expected string `json:",omitempty"` // if set, the value that the key must have
}

// State is the result of all entries up to Index.
type State struct {
	Index   int
	Term    int
	Members Members
	Data    map[string]string
}

func (state *State) apply(entry Entry) Reply {
	state.Index = entry.Index
	state.Term = entry.Term
	if entry.Members != nil {
		state.Members = entry.Members
	}

	if entry.Command == nil {
		return Reply{status: http.StatusOK}
	}
	return state.execute(entry.Command)
}

func (state *State) execute(command *Command) Reply {
	value, exists := state.Data[command.Key]
	if !exists && (command.Method == http.MethodGet || command.Expected != "") {
		return Reply{status: http.StatusNotFound}
	}
	if command.Expected != "" && command.Expected != value {
		return Reply{status: http.StatusPreconditionFailed}
	}

	switch command.Method {
	case http.MethodGet:
		return Reply{http.StatusOK, value}
	case http.MethodPut:
		state.Data[command.Key] = command.Value
	case http.MethodDelete:
		delete(state.Data, command.Key)
	default:
		return Reply{status: http.StatusMethodNotAllowed}
	}
	return Reply{status: http.StatusOK}
}
