from django.db import migrations, models


class Migration(migrations.Migration):
    fields = [
        ("id", models.BigAutoField(primary_key=True)),
        ("n", models.BigIntegerField()),
        ("done", models.BooleanField(default=False)),
    ]
    operations = [migrations.CreateModel("Item", fields)]
