package main

// The codes of errors.
const (
	unknownOutcome = 13
	notSupported   = 10
	unavailable    = 11
	noSuchKey      = 20
	mismatch       = 22
)

type Command struct {
	Type  string `json:"type"`
	Key   string `json:"key,omitempty"`
	Value int    `json:"value,omitempty"`
	From  *int   `json:"from,omitempty"`
	To    int    `json:"to,omitempty"`
	Voter int    `json:"voter,omitempty"`
	ID    int    `json:"id,omitempty"`
}

type Reply struct {
	Type  string `json:"type"`
	Value *int   `json:"value,omitempty"`
	Code  int    `json:"code,omitempty"`
	Text  string `json:"text,omitempty"`
}

func failure(code int, text string) Reply {
	return Reply{Type: "error", Code: code, Text: text}
}

type Store map[string]int

func (store Store) execute(command Command) Reply {
	value, exists := store[command.Key]
	reply := Reply{Type: command.Type + "_ok"}

	switch command.Type {
	case "read":
		if !exists {
			return failure(noSuchKey, "no such key")
		}
		reply.Value = &value
	case "write":
		store[command.Key] = command.Value
	case "delete":
		delete(store, command.Key)
	case "cas":
		if !exists && command.From != nil {
			return failure(noSuchKey, "no such key")
		}
		if exists && (command.From == nil || *command.From != value) {
			return failure(mismatch, "the key has another value")
		}
		store[command.Key] = command.To
	}
	return reply
}

func (store Store) clone() Store {
	copied := Store{}
	for key, value := range store {
		copied[key] = value
	}
	return copied
}
