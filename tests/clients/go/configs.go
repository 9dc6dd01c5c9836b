package main

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"

	"github.com/nacos-group/nacos-sdk-go/v2/clients"
	"github.com/nacos-group/nacos-sdk-go/v2/clients/config_client"
	"github.com/nacos-group/nacos-sdk-go/v2/vo"
)

// digest is the MD5 of a document, or `-` if it is empty.
func digest(text string) string {
	if text == "" {
		return "-"
	}
	return fmt.Sprintf("%x", md5.Sum([]byte(text)))
}

func decode(word string) string {
	text, err := base64.StdEncoding.DecodeString(word)
	must(err)
	return string(text)
}

type editor struct {
	config config_client.IConfigClient
}

func (e editor) do(words []string) (bool, error) {
	document := vo.ConfigParam{DataId: words[1], Group: "DEFAULT_GROUP"}
	switch words[0] {
	case "write":
		document.Content = decode(words[2])
		return e.config.PublishConfig(document)
	case "swap":
		document.CasMd5, document.Content = words[2], decode(words[3])
		return e.config.PublishConfig(document)
	case "remove":
		return e.config.DeleteConfig(document)
	case "read":
		text, err := e.config.GetConfig(document)
		if err == nil {
			fmt.Println("TEXT", digest(text))
		}
		return err == nil, err
	case "listen":
		document.OnChange = func(_, _, id, text string) { fmt.Println("CHANGED", id, digest(text)) }
		err := e.config.ListenConfig(document)
		return err == nil, err
	}
	return false, fmt.Errorf("unknown command")
}

// documents runs the commands for documents.
func documents(server string) {
	config, err := clients.NewConfigClient(settings(server))
	must(err)
	fmt.Println("READY")
	obey(editor{config}.do)
	config.CloseClient()
}
