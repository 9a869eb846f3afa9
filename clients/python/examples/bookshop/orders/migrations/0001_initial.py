"""Creates the orders table."""

import uuid

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="Order",
            fields=[
                ("id", models.UUIDField(primary_key=True, default=uuid.uuid4, serialize=False)),
                ("total", models.DecimalField(max_digits=10, decimal_places=2, null=True)),
                ("payment", models.TextField(default="")),
                ("confirmation", models.TextField(default="")),
                ("recommendation", models.TextField(default="")),
            ],
        ),
    )
