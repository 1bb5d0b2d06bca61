// Command porcupine checks register histories for linearizability with the Porcupine library.
//
// Each line of the standard input is the history of one key, as a JSON array of operations. For
// each history, the program prints "linearizable" or "illegal". `engram-harness histories` compares
// these verdicts with those of Engram's own checker.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"

	"github.com/anishathalye/porcupine"
)

// operation is one request with its response. An empty value stands for an absent key.
type operation struct {
	Kind     string // "read", "write", "delete" or "swap"
	Invoked  int64
	Returned *int64 // nil if the outcome is unknown; Found and Success are then not used
	Value    string // the value that a write or a swap stores
	Expected string // the value that a swap requires
	Found    string // the value that a read or a failed swap returned
	Success  bool   // whether a swap stored its value, or a delete found the key
}

// step applies an operation to the register, and reports whether the response is the right one.
func step(state, input, _ any) (bool, any) {
	current, op := state.(string), input.(operation)
	unknown := op.Returned == nil
	switch op.Kind {
	case "read":
		return unknown || op.Found == current, current
	case "write":
		return true, op.Value
	case "delete":
		return unknown || op.Success == (current != ""), ""
	case "swap":
		if current == op.Expected {
			return unknown || op.Success, op.Value
		}
		return unknown || (!op.Success && op.Found == current), current
	}
	panic("unknown kind of operation: " + op.Kind)
}

func isLinearizable(history []operation) bool {
	var operations []porcupine.Operation
	for _, op := range history {
		// Porcupine treats equal times as concurrent. In these histories, a response precedes a
		// request of the same nanosecond.
		call := 2*op.Invoked + 1
		// An operation of unknown outcome may take effect after all others, which equals never.
		end := int64(math.MaxInt64)
		if op.Returned != nil {
			end = 2 * *op.Returned
		}
		operations = append(operations, porcupine.Operation{Input: op, Call: call, Return: end})
	}
	register := porcupine.Model{Init: func() any { return "" }, Step: step}
	return porcupine.CheckOperations(register, operations)
}

func main() {
	decoder := json.NewDecoder(os.Stdin)
	decoder.DisallowUnknownFields()
	for {
		var history []operation
		err := decoder.Decode(&history)
		switch {
		case errors.Is(err, io.EOF):
			return
		case err != nil:
			log.Fatalf("reading a history: %v", err)
		case isLinearizable(history):
			fmt.Println("linearizable")
		default:
			fmt.Println("illegal")
		}
	}
}
