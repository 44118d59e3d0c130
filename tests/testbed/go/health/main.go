// Judges a Kubernetes object as GitOps tools do: with kstatus, which Flux and Helm use, and with a health check of
// Argo CD, in the Lua interpreter that Argo CD uses.
//
//	health SCRIPT.lua <object.json
//
// Prints {"kstatus", "argocd", "message"}. The message is that of the health check.
package main

import (
	"encoding/json"
	"io"
	"log"
	"os"

	"github.com/fluxcd/cli-utils/pkg/kstatus/status"
	lua "github.com/yuin/gopher-lua"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: health SCRIPT.lua <object.json")
	}
	text, err := io.ReadAll(os.Stdin)
	check(err)
	var object unstructured.Unstructured
	check(object.UnmarshalJSON(text))
	result, err := status.Compute(&object)
	check(err)

	// Argo CD gives a script no string library unless its configuration asks for it.
	state := lua.NewState(lua.Options{SkipOpenLibs: true})
	lua.OpenBase(state)
	lua.OpenTable(state)
	state.SetGlobal("obj", toLua(state, object.Object))
	check(state.DoFile(os.Args[1]))
	health := state.CheckTable(-1)
	check(json.NewEncoder(os.Stdout).Encode(map[string]string{
		"kstatus": result.Status.String(),
		"argocd":  lua.LVAsString(health.RawGetString("status")),
		"message": lua.LVAsString(health.RawGetString("message")),
	}))
}

func toLua(state *lua.LState, value any) lua.LValue {
	switch value := value.(type) {
	case bool:
		return lua.LBool(value)
	case int64:
		return lua.LNumber(value)
	case float64:
		return lua.LNumber(value)
	case string:
		return lua.LString(value)
	case []any:
		table := state.NewTable()
		for _, item := range value {
			table.Append(toLua(state, item))
		}
		return table
	case map[string]any:
		table := state.NewTable()
		for key, item := range value {
			table.RawSetString(key, toLua(state, item))
		}
		return table
	}
	return lua.LNil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
