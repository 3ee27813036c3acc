// A durable set on ASP.NET Core: `POST /7` adds an element, and `GET /` lists all of them.
using System.Text;

var app = WebApplication.Create(args);
var path = Path.Combine(app.Configuration["data"]!, "elements");
var elements = File.Exists(path) ? File.ReadLines(path).Select(long.Parse).ToList() : [];
using var log = new FileStream(path, FileMode.Append);

app.MapPost("/{element}", (long element) =>
{
    lock (elements)
    {
        log.Write(Encoding.ASCII.GetBytes($"{element}\n"));
        log.Flush(flushToDisk: true);
        elements.Add(element);
    }
});

app.MapGet("/", () =>
{
    lock (elements) return elements.ToArray();
});

app.Run();
