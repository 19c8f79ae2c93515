// Command porcupine-check reads the calls of some registers as JSON, and asks Porcupine whether each register is
// linearizable. It prints the registers by verdict, and draws each illegal one in the file PREFIX-REGISTER.html.
//
// usage: porcupine-check PREFIX < HISTORY
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchLimit = 30 * time.Second

type call struct {
	Start, End int64
	Value      string  // read or written; empty if the register is absent or free
	Requires   *string // the value that a conditional write needs
	Result     string  // read, written, refused or unknown
}

var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(call)
		switch {
		case op.Result == "read":
			return op.Value == state, state
		case op.Requires == nil || *op.Requires == state:
			return op.Result != "refused", op.Value
		default:
			return op.Result != "written", state
		}
	},
	DescribeOperation: func(input, _ any) string {
		op := input.(call)
		if op.Requires == nil {
			return fmt.Sprintf("%q %s", op.Value, op.Result)
		}
		return fmt.Sprintf("%q in place of %q %s", op.Value, *op.Requires, op.Result)
	},
}

// operations gives each call the first row of the drawing that is free at its start.
func operations(calls []call) []porcupine.Operation {
	var timed []porcupine.Operation
	var rowEnds []int64
	for _, op := range calls {
		row := 0
		for row < len(rowEnds) && rowEnds[row] >= op.Start {
			row++
		}
		if row == len(rowEnds) {
			rowEnds = append(rowEnds, 0)
		}
		rowEnds[row] = op.End
		timed = append(timed, porcupine.Operation{ClientId: row, Input: op, Call: op.Start, Return: op.End})
	}
	return timed
}

func main() {
	var history map[string][]call
	if err := json.NewDecoder(os.Stdin).Decode(&history); err != nil {
		log.Fatal(err)
	}
	verdicts := map[porcupine.CheckResult][]string{}
	for name, calls := range history {
		verdict, info := porcupine.CheckOperationsVerbose(register, operations(calls), searchLimit)
		verdicts[verdict] = append(verdicts[verdict], name)
		if verdict == porcupine.Illegal {
			if err := porcupine.VisualizePath(register, info, os.Args[1]+"-"+name+".html"); err != nil {
				log.Fatal(err)
			}
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		log.Fatal(err)
	}
}
