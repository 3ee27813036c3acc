package main

// savedWrite is a record in the log of stage 2.
type savedWrite struct {
	Key, Value int64
}

// startSingle starts the only node of stage 1 or 2. In stage 1, disk is nil.
func startSingle(n *Node, disk *Disk) {
	kv := KV{}
	var file *LogFile
	if disk != nil {
		var records [][]byte
		file, records = disk.OpenLog("log")
		for _, record := range records {
			var saved savedWrite
			fromJSON(record, &saved)
			kv[saved.Key] = saved.Value
		}
	}
	handleClients(n, func(request *Message, cmd Command) {
		result := kv.Execute(cmd)
		// Only changes are logged, so a cas that has failed leaves no trace.
		if file != nil && cmd.Op != OpRead && result.Err == OK {
			file.Append(toJSON(savedWrite{cmd.Key, kv[cmd.Key]}))
			file.Sync() // Before the reply, and before the next request can read the value.
		}
		answer(n, request, result)
	}, OpRead, OpWrite, OpCas)
}
