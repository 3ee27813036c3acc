// The node of node.rs in Java, with a pool of threads. Java has no JSON, so it uses patterns.
import java.io.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.*;

public class Node {
    static String name;
    static final Set<String> values = new HashSet<>();
    static final Map<String, Set<String>> known = new HashMap<>();
    static final Pattern FIELD = Pattern.compile("\"(\\w+)\":(\\[[^\\]]*\\]|\"[^\"]*\"|\\d+)");

    static void send(String dest, String type, String rest) {
        System.out.println("{\"src\":" + name + ",\"dest\":" + dest + ",\"body\":{\"type\":\"" + type + "\"" + rest + "}}");
    }

    static List<String> list(String json) {
        return Arrays.asList(json.substring(1, json.length() - 1).split(", ?"));
    }

    static synchronized void handle(String line) {
        Map<String, String> fields = new HashMap<>();
        for (Matcher it = FIELD.matcher(line); it.find(); ) fields.putIfAbsent(it.group(1), it.group(2));
        String type = fields.get("type").replace("\"", ""), src = fields.get("src");
        String rest = ",\"in_reply_to\":" + fields.get("msg_id");
        switch (type) {
            case "init" -> {
                name = fields.get("node_id");
                for (String peer : list(fields.get("node_ids"))) known.put(peer, new HashSet<>());
                known.remove(name);
            }
            case "broadcast" -> values.add(fields.get("message"));
            case "read" -> rest += ",\"messages\":" + values;
            case "gossip", "gossip_ok" -> {
                values.addAll(list(fields.get("values")));
                known.get(src).addAll(list(fields.get("values")));
                rest += ",\"values\":" + fields.get("values");
            }
        }
        if (!type.equals("gossip_ok")) send(src, type + "_ok", rest);
    }

    static synchronized void gossip(ScheduledExecutorService pool, Random random) {
        if (!known.isEmpty()) {
            String peer = new ArrayList<>(known.keySet()).get(random.nextInt(known.size()));
            Set<String> news = new HashSet<>(values);
            news.removeAll(known.get(peer));
            if (!news.isEmpty()) send(peer, "gossip", ",\"values\":" + news);
        }
        pool.schedule(() -> gossip(pool, random), 100 + random.nextInt(200), TimeUnit.MILLISECONDS);
    }

    public static void main(String[] arguments) {
        ScheduledExecutorService pool = Executors.newScheduledThreadPool(2);
        gossip(pool, new Random());
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> pool.execute(() -> handle(line)));
        System.exit(0);
    }
}
