// Your store. So far it only echoes; stages/1/README.md has the first task.
package main

func main() {
	node := NewNode()

	// An example of a handler: decode the fields of the request, and reply.
	node.On("echo", func(request Message) {
		var fields struct {
			Echo any `json:"echo"`
		}
		request.Decode(&fields)
		node.Reply(request, Fields{"echo": fields.Echo})
	})

	// Replace this with a handler for each of the three requests.
	unsupported := func(request Message) {
		node.ReplyError(request, NotSupported, "not written yet")
	}
	node.On("read", unsupported)
	node.On("write", unsupported)
	node.On("cas", unsupported)

	node.Run()
}
