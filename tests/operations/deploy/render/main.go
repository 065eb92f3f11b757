// Renders a Helm chart with the parts that Helm itself is made of, for machines without it:
//
//	GO111MODULE=off GOPATH=/usr/share/gocode go run main.go CHART RELEASE NAMESPACE VALUES.yaml [CLUSTER.yaml]
//
// VALUES.yaml is laid over the chart's own; CLUSTER.yaml maps a kind to the object that `lookup` finds,
// and `apiVersions` to the cluster's additional APIs; without it the chart is rendered as by `helm template`.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"text/template"

	"github.com/Masterminds/sprig"
	"sigs.k8s.io/yaml"
)

type values = map[string]interface{}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func read(path string) values {
	text, err := os.ReadFile(path)
	must(err)
	found := values{}
	must(yaml.Unmarshal(text, &found))
	return found
}

func lay(over, under values) values {
	for key, value := range over {
		above, isMap := value.(values)
		if below, both := under[key].(values); isMap && both {
			under[key] = lay(above, below)
		} else {
			under[key] = value
		}
	}
	return under
}

func toYaml(value interface{}) string {
	text, err := yaml.Marshal(value)
	must(err)
	return strings.TrimSuffix(string(text), "\n")
}

type apiVersions []interface{}

func (versions apiVersions) Has(wanted string) bool {
	for _, version := range versions {
		if version == wanted {
			return true
		}
	}
	return false
}

func main() {
	chart, release, namespace := os.Args[1], os.Args[2], os.Args[3]
	about := read(filepath.Join(chart, "Chart.yaml"))
	var cluster values
	if len(os.Args) > 5 {
		cluster = read(os.Args[5])
	}
	versions, _ := cluster["apiVersions"].([]interface{})
	data := values{
		"Values":  lay(read(os.Args[4]), read(filepath.Join(chart, "values.yaml"))),
		"Release": values{"Name": release, "Namespace": namespace, "Service": "Helm"},
		"Chart":   values{"Name": about["name"], "Version": about["version"], "AppVersion": about["appVersion"]},
	}
	data["Capabilities"] = values{"APIVersions": apiVersions(versions)}
	all := template.New("chart").Option("missingkey=zero")
	include := func(name string, data interface{}) (string, error) {
		var text bytes.Buffer
		err := all.ExecuteTemplate(&text, name, data)
		return text.String(), err
	}
	functions := sprig.TxtFuncMap()
	functions["include"] = include
	functions["toYaml"] = toYaml
	functions["toJson"] = func(value interface{}) (string, error) {
		text, err := json.Marshal(value)
		return string(text), err
	}
	functions["fromYaml"] = func(text string) (values, error) {
		found := values{}
		return found, yaml.Unmarshal([]byte(text), &found)
	}
	functions["required"] = func(message string, value interface{}) (interface{}, error) {
		if value == nil || value == "" {
			return nil, fmt.Errorf("%s", message)
		}
		return value, nil
	}
	functions["lookup"] = func(_, kind, _, name string) values {
		if cluster != nil && name == "" {
			return values{"items": []interface{}{}}
		}
		if found, exists := cluster[kind].(values); exists {
			return found
		}
		return values{}
	}
	functions["tpl"] = func(text string, data interface{}) (string, error) {
		parsed, err := template.Must(all.Clone()).New("tpl").Parse(text)
		if err != nil {
			return "", err
		}
		var filled bytes.Buffer
		err = parsed.Execute(&filled, data)
		return filled.String(), err
	}
	all.Funcs(functions)
	files, err := filepath.Glob(filepath.Join(chart, "templates", "*"))
	must(err)
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(err)
		_, err = all.New(filepath.Base(file)).Parse(string(text))
		must(err)
	}
	for _, file := range files {
		text, err := include(filepath.Base(file), data)
		must(err)
		if strings.HasSuffix(file, ".yaml") {
			fmt.Printf("---\n# Source: %s\n%s\n", filepath.Base(file), text)
		} else if strings.HasSuffix(file, ".txt") {
			fmt.Fprintln(os.Stderr, text)
		}
	}
}
